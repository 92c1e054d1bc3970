# shellcheck shell=bash

step_lint() {
  check lint run_clippy
  check rustdoc env RUSTDOCFLAGS="-D warnings" cargo doc --quiet --locked --workspace --no-deps --document-private-items
}

run_clippy() {
  cargo clippy --quiet --workspace --all-targets --locked -- -D warnings &&
    # --all-targets leaves out the suites with `test = false`.
    cargo clippy --quiet --workspace --test '*' --locked -- -D warnings
}
