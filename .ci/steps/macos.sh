# shellcheck shell=bash

zig_version=0.15.2

# Zig compiles the C code of the dependencies, without Apple's SDK.
step_macos() {
  local root=$PWD/target/ci/zig
  local PATH=$root/bin:$PATH
  if { has zig || { has micromamba && install_with micromamba create -q -y -p "$root" -c conda-forge "zig==$zig_version"; }; } &&
    has_rust_target aarch64-apple-darwin; then
    check macos check_for_macos
  else
    skip macos "zig or the Rust target aarch64-apple-darwin is not installed"
  fi
}

check_for_macos() {
  local compiler=$PWD/target/ci/cc-macos log=target/ci/macos.messages
  # The cc crate passes a name for the target that zig does not know. The last --target counts.
  printf '#!/bin/sh\nexec zig cc "$@" --target=aarch64-macos\n' >"$compiler" && chmod +x "$compiler" || return 1
  # `cargo check` cannot deny warnings without RUSTFLAGS, which would rebuild the dependencies. It does repeat cached ones.
  CC_aarch64_apple_darwin=$compiler AR_aarch64_apple_darwin='zig ar' \
    cargo check --quiet --locked --target aarch64-apple-darwin --lib --bins 2>&1 | tee "$log" && ! grep -q '^warning' "$log"
}
