# shellcheck shell=bash

step_arm64() {
  if ! unshare --map-root-user --net --pid --fork --mount-proc true 2>/dev/null; then
    skip arm64 "it needs unshare and user namespaces"
  elif has_arm64_tools; then
    check arm64 tests/image/arm64
  else
    skip arm64 "the arm64 C compiler, the arm64 Rust target or qemu-aarch64 is not installed"
  fi
}

has_arm64_tools() {
  { has aarch64-linux-gnu-gcc qemu-aarch64 || install_debian gcc-aarch64-linux-gnu qemu-user; } &&
    has_rust_target aarch64-unknown-linux-musl
}
