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

# With real dkron, the step wrapper takes half an hour and mostly waits. It needs few programs, so the others are
# compiled and tested meanwhile, with the processor time that it leaves.
test_components_during_wrapper_step() {
  install_namespace_tools
  run_steps wrapper_program
  check_again compile_wrapper_suite cargo test --quiet --locked --no-run --test wrapper_cluster
  in_background target/ci/components.out test_components_at_idle_priority
  run_steps wrapper
  wait_for_background target/ci/components.out
}

test_components_at_idle_priority() {
  # A subshell does not inherit the trap, and `compile` starts process groups of its own.
  trap stop_background EXIT
  chrt --idle --pid 0 "$BASHPID"
  compile
  # If this fails, the step real_cluster tries again and reports the error.
  build_previous_image
  test_components
}

test_random_cases() {
  run_steps simulation properties rotations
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
  case $DKRON_HA_TEST_RUN in
  default) run_steps simulation ;;
  all) test_random_cases ;;
  esac
  if is_run extended; then run_steps peers; fi
  is_run measurements || wait_for_background target/ci/apiserver.out
}

# These need the processors: a starved leader steps down, and dkron drops job results until the next one is elected.
test_clusters() {
  [ "$DKRON_HA_TEST_RUN" = release ] || run_steps wrapper
  run_steps job_runs
  if [ "$DKRON_HA_TEST_RUN" = default ]; then
    run_steps cluster
  elif [ "$DKRON_HA_TEST_RUN" = release ]; then
    # The cluster suite begins with an hour of shared scenarios, which mostly wait and survive elections.
    # On two cores the random cases take about 90 minutes, so they also overlap the first scenarios that run alone.
    in_background target/ci/random_cases.out test_random_cases
    run_steps real_cluster
    wait_for_background target/ci/random_cases.out
  elif [ -n "${DKRON_BIN:-}" ]; then
    run_steps real_cluster
  else
    # The second step reports itself as skipped.
    run_steps cluster real_cluster
  fi
}

run_everything() {
  if [ "$DKRON_HA_TEST_RUN" = release ]; then
    test_components_during_wrapper_step
  else
    compile
    test_components
  fi
  test_clusters
  # `release` comes last, because it compiles other addresses into the programs.
  if is_run extended; then run_steps dockerfile signed release; fi
}
