# shellcheck shell=bash

step_apiserver() {
  has go || { skip apiserver "Go is not installed"; return; }
  # The sidecar's memory limit is only checked on the program as it is shipped.
  local shipped=()
  [ ! -x "$MAIN_PROGRAM" ] || shipped=(DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM")
  # These scenarios take minutes each.
  local skipped=(--skip corpus:: --skip built_in_ca::recovers_from_a_damaged)
  [ -z "$ALL" ] || skipped=()
  # The scenarios run one at a time and mostly wait, so two control planes share them.
  check_build apiserver_2 env "${shipped[@]}" DKRON_HA_SHARD=2/2 tests/e2e/apiserver/run "${skipped[@]}" >/dev/null &
  check_build apiserver_1 env "${shipped[@]}" DKRON_HA_SHARD=1/2 tests/e2e/apiserver/run "${skipped[@]}"
  wait $!
  cat target/ci/apiserver_2.log
  local root=$PWD/target/ci/helm
  if has_helm_4 "$root"; then
    check helm_4 env DKRON_HA_HELM="$root/bin/helm" tests/e2e/apiserver/run chart::
  else
    skip helm_4 "Helm 4 is not installed"
  fi
  # The oldest supported Kubernetes, and a newer one.
  for version in ${ALL:+1.30 1.36}; do
    check "apiserver_$version" env DKRON_HA_KUBERNETES="$version" tests/e2e/apiserver/run
  done
}
