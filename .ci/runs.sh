# shellcheck shell=bash
# The steps of each run, in their order. The scenarios within a step declare their own levels.

# is_level NAME...: whether DKRON_HA_LEVEL is one of these.
is_level() {
  [[ " $* " = *" $DKRON_HA_LEVEL "* ]]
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
  if is_level default; then run_steps wrapper_program; else run_steps programs image; fi
}

# Compiles everything at once, so that later tests have the processors to themselves.
compile() {
  # apt cannot install for two steps at once.
  install_namespace_tools
  run_steps workflows
  ! has go || in_background /dev/null build_kubernetes_tools
  in_background target/ci/programs.out build_shipped_programs
  run_steps format lint dependencies
  check_again compile cargo test --quiet --locked --no-run --lib --bins --test '*'
  wait_for_background target/ci/programs.out
}

test_components() {
  # Its scenarios mostly wait.
  in_background target/ci/apiserver.out step_apiserver
  run_steps test slow_tests demo simulation
  if is_level release; then run_steps random_cases; fi
  wait_for_background target/ci/apiserver.out
}

# The clusters need the processors: a starved leader steps down, and dkron drops job results until the next one is elected.
# Nor can the components run beside them at a low priority, because their tests then time out.
default_run() {
  compile
  test_components
  run_steps wrapper cluster
}

release_run() {
  compile
  test_components
  DKRON_HA_BATCH=shared run_steps wrapper cluster
  test_lone_scenarios
}

# Each of these has a cluster to itself, and three of them leave most of two processors idle.
test_lone_scenarios() {
  local -x DKRON_HA_BATCH=alone
  in_background target/ci/wrappers.out run_steps wrapper
  DKRON_HA_SHARD=2/2 in_background target/ci/second_cluster.out run_steps cluster
  DKRON_HA_SHARD=1/2 run_steps cluster
  wait_for_background target/ci/wrappers.out target/ci/second_cluster.out
}

figures_run() {
  run_steps programs image wrapper_memory apiserver wrapper cluster
}
