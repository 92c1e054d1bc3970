# shellcheck shell=bash

musl_target=x86_64-unknown-linux-musl

step_programs() {
  if has_musl; then
    check_again programs build_programs
  else
    skip programs "musl-gcc or the Rust target $musl_target is not installed"
  fi
}

has_musl() {
  { has musl-gcc || install_debian musl-tools; } && has_rust_target "$musl_target"
}

build_programs() {
  build_wrapper && build_program "$MAIN_PROGRAM"
}

# build_program PATH
build_program() {
  image/compile amd64 "${1##*/}" || return 1
  echo "$1: $(stat -c %s "$1") bytes"
  if ldd "$1" 2>/dev/null | grep -q '=>'; then
    echo "$1 is not static" >&2
    return 1
  fi
}
