# shellcheck shell=bash

step_wrapper_program() {
  has_musl || { skip wrapper_program "musl-gcc or the Rust target for musl is not installed"; return; }
  check_again wrapper_program build_wrapper
}

build_wrapper() {
  build_program "$WRAPPER_PROGRAM" || return 1
  # The wrapper is copied into every dkron pod.
  [ "$(stat -c %s "$WRAPPER_PROGRAM")" -le 3145728 ] || { echo "$WRAPPER_PROGRAM is larger than 3 MiB" >&2; return 1; }
}
