# shellcheck shell=bash

first_release=43cc76b
previous_release=46b118e5

# Nothing runs beside these scenarios. They measure CPU time, starve other pods, or have tight time limits.
alone=(adoption::opts_in_a_stalled idle::cpu job_recovery::benchmark jobs::resumes_
  comparison::history_rolled job_runs::{rolling_restarts_,routine_operations}
  nodes::{drain,api_server_outage,pool_replacement} production::survives_maintenance sizing:: findings::jobs::out_of_memory
  shapes:: pro:: plain::forms_a_cluster scale::{deleted_and,to_zero} restart::recovers_from_pod_deletion)

step_real_cluster() {
  [ -n "${DKRON_BIN:-}" ] || { skip real_cluster "DKRON_BIN does not name real dkron"; return; }
  can_run_cluster real_cluster || return
  install_optional_cluster_tools
  check_build real_cluster run_every_scenario
}

run_every_scenario() (
  local name status=0 shared=(--test-threads 2)
  DKRON_HA_FIRST_IMAGE_TAR=$(image/released "$first_release") &&
    DKRON_HA_PREVIOUS_IMAGE_TAR=$(image/released "$previous_release") || return 1
  export DKRON_HA_FIRST_IMAGE_TAR DKRON_HA_PREVIOUS_IMAGE_TAR DKRON_HA_ADDONS=1 DKRON_HA_PROGRESS=$PROGRESS/scenarios
  [ -n "$RESUME" ] || rm -rf "$DKRON_HA_PROGRESS"
  mkdir -p "$DKRON_HA_PROGRESS" && find "$DKRON_HA_PROGRESS" -type f -empty -delete || return 1
  trap 'is_checkout_unchanged || rm -rf "$DKRON_HA_PROGRESS"' EXIT
  trap 'wait; exit 130' INT TERM

  # Most scenarios wait most of the time, so two clusters share them.
  for name in "${alone[@]}"; do shared+=(--skip "$name"); done
  DKRON_HA_TEST_CLUSTER=second run_cluster_suite "${shared[@]}" >target/ci/second_cluster.log 2>&1 &
  DKRON_HA_TEST_CLUSTER=first run_cluster_suite "${shared[@]}" || status=1
  wait $! || status=1
  cat target/ci/second_cluster.log
  # This takes the scenarios that are left.
  run_cluster_suite || status=1
  return "$status"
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
