# shellcheck shell=bash

step_release() {
  has aarch64-linux-gnu-gcc || install_debian gcc-aarch64-linux-gnu || { skip release "the arm64 C compiler is not installed"; return; }
  check release env DKRON_HA_RELEASE_IMAGE=registry.example/dkron-ha DKRON_HA_RELEASE_DOCS=https://example.org/docs image/release
}
