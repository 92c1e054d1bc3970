# shellcheck shell=bash

step_test() {
  install_namespace_tools
  check test cargo test --locked
  if is_level nightly; then
    check body_memory cargo test --locked --test webhook_http -- --ignored memory::large_bodies
  fi
}
