# shellcheck shell=bash

step_wrapper_memory() {
  [ -x "$WRAPPER_PROGRAM" ] || { skip wrapper_memory "the step 'programs' has not built the programs"; return; }
  check_build wrapper_memory env DKRON_HA_INIT="$PWD/$WRAPPER_PROGRAM" \
    cargo test --quiet --locked --test wrapper_process -- --nocapture --include-ignored memory
}
