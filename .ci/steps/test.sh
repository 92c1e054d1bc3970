# shellcheck shell=bash

step_test() {
  install_namespace_tools
  check test cargo test --locked
}
