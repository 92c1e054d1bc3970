# shellcheck shell=bash

step_wrapper() {
  install_namespace_tools
  has_musl || { skip wrapper "musl-gcc or the Rust target for musl is not installed"; return; }
  # More than one case also enables the slow parts of some scenarios.
  local cases=2
  if is_level default; then cases=1; fi
  check "wrapper${DKRON_HA_BATCH:+_$DKRON_HA_BATCH}" run_wrapper_suite "$cases"
}

# run_wrapper_suite MULTIPLIER [FILTER]: tests the wrapper as it is shipped.
run_wrapper_suite() {
  # The suite gets a copy, because the step programs may write the file again meanwhile.
  local copy=$PWD/target/ci/wrapper/dkron-ha-init
  build_wrapper && install -D "$WRAPPER_PROGRAM" "$copy" || return 1
  DKRON_HA_CASES=$1 DKRON_HA_INIT=${DKRON_HA_INIT:-$copy} tests/e2e/wrapper_cluster/run "${@:2}"
}
