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
  image/compile amd64 || return 1
  for program in "$WRAPPER_PROGRAM" "$MAIN_PROGRAM"; do
    echo "$program: $(stat -c %s "$program") bytes"
    if ldd "$program" 2>/dev/null | grep -q '=>'; then
      echo "$program is not static" >&2
      return 1
    fi
  done
  # The wrapper is copied into every dkron pod.
  [ "$(stat -c %s "$WRAPPER_PROGRAM")" -le 3145728 ] || { echo "$WRAPPER_PROGRAM is larger than 3 MiB" >&2; return 1; }
}
