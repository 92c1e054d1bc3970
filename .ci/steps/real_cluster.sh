# shellcheck shell=bash

step_real_cluster() {
  [ -n "${DKRON_BIN:-}" ] || { skip real_cluster "DKRON_BIN does not name real dkron"; return; }
  can_run_cluster real_cluster && has_image real_cluster || return
  install_optional_cluster_tools
  local name=real_cluster${DKRON_HA_BATCH:+_$DKRON_HA_BATCH}${DKRON_HA_SHARD:+_${DKRON_HA_SHARD%/*}}
  check_build "$name" run_real_cluster "$name"
}

# run_real_cluster NAME
run_real_cluster() (
  [ "$DKRON_HA_TEST_RUN" != default ] || export DKRON_HA_TEST_RUN=all DKRON_HA_ADDONS=1
  DKRON_HA_PREVIOUS_IMAGE_TAR=$(image/released "$(cat tests/compatibility/previous-release)") || return 1
  export DKRON_HA_PREVIOUS_IMAGE_TAR DKRON_HA_PROGRESS=$PROGRESS/$1.scenarios DKRON_HA_TEST_CLUSTER=${DKRON_HA_TEST_CLUSTER:-cluster}${1#real_cluster}
  [ -n "$RESUME" ] || rm -rf "$DKRON_HA_PROGRESS"
  mkdir -p "$DKRON_HA_PROGRESS" || return 1
  trap 'is_checkout_unchanged || rm -rf "$DKRON_HA_PROGRESS"' EXIT
  trap 'exit 130' INT TERM
  run_cluster_suite
)

# Without ipset or Prometheus, only the scenario that needs it is skipped.
install_optional_cluster_tools() {
  has ipset || install_debian ipset
  export DKRON_HA_PROMETHEUS=${DKRON_HA_PROMETHEUS:-$PWD/target/ci/prometheus/bin/prometheus}
  [ -x "$DKRON_HA_PROMETHEUS" ] || install_with micromamba create -q -y -p "$PWD/target/ci/prometheus" -c conda-forge prometheus
  # promtool runs the unit tests of the alert rules. conda-forge lacks it, and Debian 12 has it only in the package
  # prometheus, which starts a server when it is installed.
  PATH=$PATH:$PWD/target/ci/promtool/usr/bin
  has promtool || install_with sh -c 'mkdir -p target/ci/promtool && cd target/ci/promtool &&
    { apt-get download -qq promtool 2>/dev/null || apt-get download -qq prometheus; } && dpkg-deb -x prom*.deb .'
}
