# shellcheck shell=bash

step_simulation() {
  if is_run extended; then
    check simulation nice env DKRON_HA_SCHEDULES=20000 tests/simulation/run --nocapture
  else
    check simulation nice tests/simulation/run
  fi
}
