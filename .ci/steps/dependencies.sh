# shellcheck shell=bash

step_dependencies() {
  check_with_deny dependencies bans licenses sources
}
