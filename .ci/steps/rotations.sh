# shellcheck shell=bash

step_rotations() {
  check rotations env DKRON_HA_ROTATIONS=10000 DKRON_HA_RACES=100000 cargo test --release --locked --test ca_rotation
}
