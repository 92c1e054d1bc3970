# shellcheck shell=bash

step_start_styles() {
  install_namespace_tools
  has_musl || { skip start_styles "musl-gcc or the Rust target for musl is not installed"; return; }
  DKRON_HA_LEVEL='' check start_styles run_wrapper_suite 1000 start_styles
}
