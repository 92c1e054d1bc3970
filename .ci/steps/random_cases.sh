# shellcheck shell=bash

step_random_cases() {
  local cases=5
  if is_level nightly; then cases=50; fi
  check_cases models "$cases" sidecar --include-ignored _properties::
  check_cases objects $((4 * cases)) properties
  is_level nightly || return 0
  check_cases rotations 30 ca_rotation --include-ignored
  check_cases rollouts 70 webhook_process
  check_cases pid_one 10 wrapper_process --include-ignored
}

# check_cases NAME MULTIPLIER SUITE [TEST ARGUMENT...]
check_cases() {
  check "$1" nice env "DKRON_HA_CASES=$2" cargo test --quiet --locked --test "$3" -- "${@:4}"
}
