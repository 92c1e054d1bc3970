# shellcheck shell=bash

step_wrapper() {
  check_wrappers "wrapper${DKRON_HA_BATCH:+_$DKRON_HA_BATCH}" --skip job_runs_
  if is_run extended; then DKRON_HA_TEST_RUN=all check_wrappers start_styles --full start_styles; fi
}

# check_wrappers NAME ARGUMENT...: runs the wrapper suite with the shipped wrapper.
check_wrappers() {
  install_namespace_tools
  has_musl || { skip "$1" "musl-gcc or the Rust target for musl is not installed"; return; }
  check "$1" run_wrapper_suite "${@:2}"
}

run_wrapper_suite() (
  # Repeating also enables the slow parts of some scenarios.
  if is_run release measurements extended; then export DKRON_HA_REPEAT=2; fi
  # The suite gets a copy, because the step programs may write the file again meanwhile.
  local copy=$PWD/target/ci/wrapper/dkron-ha-init
  build_wrapper && install -D "$WRAPPER_PROGRAM" "$copy" || return 1
  DKRON_HA_INIT=${DKRON_HA_INIT:-$copy} tests/e2e/wrapper_cluster/run "$@"
)
