# shellcheck shell=bash
# The steps of each run, in their order. The scenarios within a step declare their own tiers.

# is_run NAME...: whether this is one of these runs. --all counts as each of them.
is_run() {
  [[ $DKRON_HA_TEST_RUN = all || " $* " = *" $DKRON_HA_TEST_RUN "* ]]
}

run_steps() {
  local step
  for step in "$@"; do "step_$step"; done
}

# This takes minutes on a new machine. If it fails here, the step that needs the tools builds them again and shows the error.
build_kubernetes_tools() {
  for suite in apiserver cluster; do nice -n 19 tests/support/kubernetes/tools/build "$suite"; done
}

build_shipped_programs() {
  if is_run release extended measurements; then run_steps programs image; else run_steps wrapper_program; fi
  if is_run extended; then run_steps reproducible arm64; fi
}

# Compiles everything at once, so that later tests have the processors to themselves.
compile() {
  # apt cannot install for two steps at once.
  install_namespace_tools
  if is_run default release; then run_steps workflows; fi
  ! has go || in_background /dev/null build_kubernetes_tools
  in_background target/ci/programs.out build_shipped_programs
  if is_run default release; then run_steps format lint dependencies; fi
  # `installed` overwrites the debug programs, so it must end before any test starts.
  if is_run extended; then run_steps macos installed; fi
  check_again compile cargo test --quiet --locked --no-run --lib --bins --test '*'
  wait_for_background target/ci/programs.out
}

test_components() {
  if is_run measurements; then
    run_steps apiserver test slow_tests pid_one rollouts many_namespaces
  else
    # Its scenarios mostly wait.
    in_background target/ci/apiserver.out step_apiserver
    if is_run default release; then run_steps test slow_tests; fi
  fi
  if is_run default release; then run_steps demo; fi
  if is_run default release extended; then run_steps simulation; fi
  if is_run release extended; then run_steps properties; fi
  if is_run extended; then run_steps rotations peers; fi
  is_run measurements || wait_for_background target/ci/apiserver.out
}

# These need the processors: a starved leader steps down, and dkron drops job results until the next one is elected.
test_clusters() {
  run_steps wrapper job_runs
  if [ "$DKRON_HA_TEST_RUN" = default ]; then
    run_steps cluster
  elif [ -n "${DKRON_BIN:-}" ]; then
    run_steps real_cluster
  else
    # The second step reports itself as skipped.
    run_steps cluster real_cluster
  fi
}

# The shared scenarios mostly wait and survive elections, so the components are tested with the time that they leave.
test_shared_scenarios() {
  in_background target/ci/components.out test_components_at_idle_priority
  DKRON_HA_BATCH=shared run_steps wrapper real_cluster
  wait_for_background target/ci/components.out
}

test_components_at_idle_priority() {
  # A subshell does not inherit the trap, and `test_components` starts a process group of its own.
  trap stop_background EXIT
  chrt --idle --pid 0 "$BASHPID"
  test_components
}

# Each of these has a cluster to itself, and three of them leave most of two processors idle.
test_lone_scenarios() {
  local -x DKRON_HA_BATCH=alone
  in_background target/ci/wrappers.out run_steps wrapper job_runs
  DKRON_HA_SHARD=2/2 in_background target/ci/second_cluster.out run_steps real_cluster
  DKRON_HA_SHARD=1/2 run_steps real_cluster
  wait_for_background target/ci/wrappers.out target/ci/second_cluster.out
}

run_everything() {
  compile
  if [ "$DKRON_HA_TEST_RUN" = release ]; then
    test_shared_scenarios
    test_lone_scenarios
  else
    test_components
    test_clusters
  fi
  # `release` comes last, because it compiles other addresses into the programs.
  if is_run extended; then run_steps dockerfile signed release; fi
}
