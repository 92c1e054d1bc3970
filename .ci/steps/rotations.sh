# shellcheck shell=bash

step_rotations() {
  check rotations env DKRON_HA_ROTATIONS=300 DKRON_HA_RACES=1000 cargo test --locked --test ca_rotation -- --include-ignored
}
