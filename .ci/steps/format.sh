# shellcheck shell=bash

step_format() {
  check format cargo fmt --all --check
}
