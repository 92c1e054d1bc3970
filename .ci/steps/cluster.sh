# shellcheck shell=bash

step_cluster() {
  can_run_cluster cluster || return
  if tests_shipped_program; then
    has_image cluster && check_build cluster run_cluster_suite
  elif has_musl && { has jq envsubst || install_debian jq gettext-base; }; then
    check cluster env -u DKRON_HA_IMAGE_TAR DKRON_HA_UNOPTIMISED=1 tests/e2e/cluster/run
  else
    skip cluster "jq, envsubst, musl-gcc or the Rust target for musl is not installed"
  fi
}
