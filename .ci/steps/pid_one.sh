# shellcheck shell=bash

step_pid_one() {
  check_build pid_one test_pid_one
}

test_pid_one() (
  [ ! -x "$WRAPPER_PROGRAM" ] || export DKRON_HA_INIT=$PWD/$WRAPPER_PROGRAM
  DKRON_HA_ORPHANS=20000 DKRON_HA_SIGNALS=2000 cargo test --quiet --locked --test wrapper_process -- --nocapture --include-ignored 2>&1 |
    grep -E '^(test result|failures|    [a-z_:]+$|.*panicked)|SKIPPED|orphans reaped|signals|RSS|KiB|[0-9]ms'
  return "${PIPESTATUS[0]}"
)
