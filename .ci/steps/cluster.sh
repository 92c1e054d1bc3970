# shellcheck shell=bash

first_release=43cc76b
previous_release=2c341dd

step_cluster() {
  has go || { skip cluster "Go is not installed"; return; }
  [ -f "$IMAGE_ARCHIVE" ] || { skip cluster "the step 'image' has not built the image"; return; }
  can_run_nodes || { skip cluster "it needs root, namespaces, containerd, runc, the CNI plugins and a static busybox"; return; }
  local skipped=()
  if [ -n "$ALL" ]; then
    # Building an earlier release takes as long as building this one.
    check released_images build_released_images
    DKRON_HA_FIRST_IMAGE_TAR=$(image/released "$first_release")
    DKRON_HA_PREVIOUS_IMAGE_TAR=$(image/released "$previous_release")
    export DKRON_HA_FIRST_IMAGE_TAR DKRON_HA_PREVIOUS_IMAGE_TAR
  else
    # These scenarios take minutes each, or need kube-router, cert-manager or Prometheus. job_runs::short_rollout stands
    # in for the longer restarts.
    for name in adoption:: agent_deployments::busy agent_discovery:: certificates:: check::reports comparison:: \
      findings::{faults,opt_out}:: idle:: nodes:: job_recovery::{crashes,live_runs,benchmark,missed} job_recovery::audit::{catch_up,daily,period,quiet} \
      job_recovery::audit::{every_without,random_faults,random_operator_and,restored_volume,saved_again,unreachable} \
      job_recovery::audit::{crash_in,failed_notification,leader_replaced,node_without,one_offs} \
      job_runs::{routine,rolling,long_run,run_longer} jobs::{retries,survives,resumes,exports} \
      neighbours:: on_call::alerts policies:: ports:: production::survives sizing:: restart:: stops:: upgrade::two_releases; do
      skipped+=(--skip "$name")
    done
  fi
  check cluster env DKRON_HA_IMAGE_TAR="$PWD/$IMAGE_ARCHIVE" DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM" tests/e2e/cluster/run "${skipped[@]}"
}

# Without ipset or Prometheus, only the scenario that needs it is skipped.
install_optional_cluster_tools() {
  has ipset || install_debian ipset
  export DKRON_HA_PROMETHEUS=${DKRON_HA_PROMETHEUS:-$PWD/target/ci/prometheus/bin/prometheus}
  [ -x "$DKRON_HA_PROMETHEUS" ] || install_with micromamba create -q -y -p "$PWD/target/ci/prometheus" -c conda-forge prometheus
  # promtool runs the unit tests of the alert rules. Only Debian's package has it, and installing that starts a server.
  PATH=$PATH:$PWD/target/ci/promtool/usr/bin
  has promtool || install_with sh -c 'mkdir -p target/ci/promtool && cd target/ci/promtool &&
    apt-get download -qq prometheus && dpkg-deb -x prometheus_*.deb .'
}

build_released_images() {
  image/released "$first_release" && image/released "$previous_release"
}
