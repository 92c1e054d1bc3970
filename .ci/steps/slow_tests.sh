# shellcheck shell=bash

step_slow_tests() {
  install_namespace_tools
  check slow_tests cargo test --quiet --locked --tests -- --ignored slow_
  check more_objects env DKRON_HA_CASES=4 cargo test --quiet --locked --test properties
  check webhook_process cargo test --quiet --locked --test webhook_process
}
