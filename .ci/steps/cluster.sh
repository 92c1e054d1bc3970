# shellcheck shell=bash

step_cluster() {
  can_run_cluster cluster || return
  has jq envsubst || install_debian jq gettext-base || { skip cluster "jq or envsubst is not installed"; return; }
  if ! is_level default; then
    has_image cluster || return
    # The benchmark of the commands needs GNU time.
    is_level release || [ -x /usr/bin/time ] || install_debian time
    is_level figures || install_optional_cluster_tools
    local name=cluster${DKRON_HA_BATCH:+_$DKRON_HA_BATCH}${DKRON_HA_SHARD:+_${DKRON_HA_SHARD%/*}}
    check_build "$name" run_resumable_cluster_suite "$name"
  elif tests_shipped_program; then
    has_image cluster && check_build cluster run_cluster_suite
  elif has_musl; then
    check cluster env -u DKRON_HA_IMAGE_TAR DKRON_HA_UNOPTIMISED=1 tests/e2e/cluster/run
  else
    skip cluster "musl-gcc or the Rust target for musl is not installed"
  fi
}

# run_resumable_cluster_suite NAME
run_resumable_cluster_suite() (
  DKRON_HA_PREVIOUS_IMAGE_TAR=$(image/released "$(cat tests/compatibility/previous-release)") || return 1
  export DKRON_HA_PREVIOUS_IMAGE_TAR DKRON_HA_PROGRESS=$PROGRESS/$1.scenarios
  export DKRON_HA_TEST_CLUSTER=${DKRON_HA_TEST_CLUSTER:-cluster}${1#cluster}
  [ -n "$RESUME" ] || rm -rf "$DKRON_HA_PROGRESS"
  mkdir -p "$DKRON_HA_PROGRESS" || return 1
  trap 'is_checkout_unchanged || rm -rf "$DKRON_HA_PROGRESS"' EXIT
  trap 'exit 130' INT TERM
  run_cluster_suite
)

# Without one of these, only the scenarios that need it are skipped.
install_optional_cluster_tools() {
  has ipset || install_debian ipset
  [ -x target/ci/prometheus/bin/prometheus ] ||
    install_with micromamba create -q -y -p "$PWD/target/ci/prometheus" -c conda-forge prometheus
  ! is_level nightly || [ -x target/ci/opentofu/bin/tofu ] ||
    install_with micromamba create -q -y -p "$PWD/target/ci/opentofu" -c conda-forge opentofu terraform-provider-kubernetes
  # promtool runs the unit tests of the alert rules. conda-forge lacks it, and Debian 12 has it only in the package
  # prometheus, which starts a server when it is installed.
  PATH=$PATH:$PWD/target/ci/promtool/usr/bin
  has promtool || install_with sh -c 'mkdir -p target/ci/promtool && cd target/ci/promtool &&
    { apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; } && dpkg-deb -x prom*.deb .'
}
