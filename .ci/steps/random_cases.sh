# shellcheck shell=bash

step_random_cases() {
  local models=5 objects=20
  if is_level nightly; then models=100 objects=50; fi
  check_cases models "$models" sidecar --include-ignored _properties::
  check_cases objects "$objects" properties
  is_level nightly || return 0
  check_cases rotations 34 ca_rotation --include-ignored
  check_cases rollouts 70 webhook_process
  [ -x "$WRAPPER_PROGRAM" ] || { skip pid_one "the step 'wrapper_program' has not built the wrapper"; return; }
  DKRON_HA_INIT=$PWD/$WRAPPER_PROGRAM check_cases pid_one 10 wrapper_process --include-ignored
}

# check_cases NAME MULTIPLIER SUITE [TEST ARGUMENT...]
check_cases() {
  check "$1" nice env "DKRON_HA_CASES=$2" cargo test --quiet --locked --test "$3" -- "${@:4}"
}
