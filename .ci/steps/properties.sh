# shellcheck shell=bash

step_properties() {
  local objects=20000 backups=300 audits=100
  [ -z "$ALL" ] || objects=50000 backups=2000 audits=500
  check audit_properties nice env "DKRON_HA_AUDITS=$audits" cargo test --quiet --locked --test sidecar audit_properties::
  check backup_properties nice env "DKRON_HA_BACKUPS=$backups" cargo test --quiet --locked --test sidecar backup_properties::
  check properties nice env "DKRON_HA_OBJECTS=$objects" cargo test --quiet --locked --test properties -- --nocapture
}
