# shellcheck shell=bash

step_lint() {
  check lint cargo clippy --quiet --workspace --all-targets --locked -- -D warnings
}
