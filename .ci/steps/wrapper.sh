# shellcheck shell=bash

# These scenarios have tight time limits, which leave no room for other scenarios on the machine.
# `many_full_restarts` fills the machine by itself.
timed_wrapper_scenarios=(first_start_ follower_restart_ kill_same_address all_at_once_ roll_idle scale_3_to_5_to_3
  many_full_restarts)

step_wrapper() {
  install_namespace_tools
  if [ -n "$ALL" ]; then
    run_every_wrapper_scenario
  else
    # `plain_stalled_set` takes three minutes.
    check wrapper tests/e2e/wrapper_cluster/run --skip plain_stalled_set --skip job_runs_
  fi
}

run_every_wrapper_scenario() {
  local name run=(env DKRON_HA_REPEAT=2 tests/e2e/wrapper_cluster/run) others=(--skip start_styles --skip job_runs_)
  for name in "${timed_wrapper_scenarios[@]}"; do
    check "${name%_}" "${run[@]}" --test-threads 1 "$name"
    others+=(--skip "$name")
  done
  check wrapper "${run[@]}" --test-threads 4 "${others[@]}"
  check start_styles tests/e2e/wrapper_cluster/run --full start_styles
}
