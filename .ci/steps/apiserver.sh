# shellcheck shell=bash

step_apiserver() {
  has go || { skip apiserver "Go is not installed"; return; }
  local run=(tests/e2e/apiserver/run)
  if tests_shipped_program; then
    [ -x "$MAIN_PROGRAM" ] || { skip apiserver "the step 'programs' has not built the programs"; return; }
    run=(env DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM" "${run[@]}")
  fi
  if is_level nightly figures; then
    check_build apiserver "${run[@]}"
  else
    # The scenarios run one at a time and mostly wait, so two control planes share them.
    check_build apiserver_2 env DKRON_HA_SHARD=2/2 "${run[@]}" >/dev/null &
    check_build apiserver_1 env DKRON_HA_SHARD=1/2 "${run[@]}"
    wait $!
    cat target/ci/apiserver_2.log
  fi
  if is_level nightly; then DKRON_HA_LEVEL='' test_other_versions; fi
}

test_other_versions() {
  local version root=$PWD/target/ci/helm
  if has_helm_4 "$root"; then
    check helm_4 env DKRON_HA_HELM="$root/bin/helm" tests/e2e/apiserver/run chart::
  else
    skip helm_4 "Helm 4 is not installed"
  fi
  # The oldest supported Kubernetes, and a newer one.
  for version in 1.30 1.36; do
    check "apiserver_$version" env DKRON_HA_KUBERNETES="$version" tests/e2e/apiserver/run
  done
}
