# shellcheck shell=bash

step_demo() {
  check demo cargo run --quiet --locked -- demo
}
