# shellcheck shell=bash

step_job_runs() {
  install_namespace_tools
  # This scenario needs the machine to itself for more than a minute.
  local selection=(--skip with_a_history)
  [ -z "${DKRON_BIN:-}" ] || selection=()
  [ -z "$ALL" ] || selection=(--full)
  check job_runs tests/e2e/wrapper_cluster/run "${selection[@]}" job_runs_
}
