# shellcheck shell=bash

step_wrapper() {
  install_namespace_tools
  # This scenario takes three minutes.
  local selection=(--skip plain_stalled_set)
  [ -z "$ALL" ] || selection=(--full)
  check wrapper tests/e2e/wrapper_cluster/run "${selection[@]}" --skip job_runs_
}
