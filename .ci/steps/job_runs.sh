# shellcheck shell=bash

step_job_runs() {
  install_namespace_tools
  # This scenario needs the machine to itself for more than a minute.
  local selection=(--skip with_a_history)
  [ -z "$ALL${DKRON_BIN:-}" ] || selection=()
  check job_runs env ${ALL:+DKRON_HA_REPEAT=2} tests/e2e/wrapper_cluster/run "${selection[@]}" job_runs_
}
