# shellcheck shell=bash

step_wrapper() {
  install_namespace_tools
  # This scenario takes three minutes.
  local selection=(--skip plain_stalled_set)
  # Real dkron would otherwise run one scenario at a time.
  [ -z "$ALL" ] || selection=(--test-threads 4 --skip start_styles)
  check wrapper env ${ALL:+DKRON_HA_REPEAT=2} tests/e2e/wrapper_cluster/run "${selection[@]}" --skip job_runs_
  [ -z "$ALL" ] || check start_styles tests/e2e/wrapper_cluster/run --full start_styles
}
