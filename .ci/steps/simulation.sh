# shellcheck shell=bash

step_simulation() {
  if is_level nightly; then
    check simulation nice env DKRON_HA_CASES=70 tests/simulation/run --nocapture
  else
    check simulation nice tests/simulation/run
  fi
}
