# shellcheck shell=bash

step_simulation() {
  if [ -n "$ALL" ]; then
    check simulation nice env DKRON_HA_SCHEDULES=20000 tests/simulation/run --nocapture
  else
    # `cargo test` runs only a few schedules, and cannot mix the wrapper with that of the first release.
    check simulation nice tests/simulation/run
  fi
}
