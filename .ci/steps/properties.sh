# shellcheck shell=bash

step_properties() {
  local objects=20000 backups=300 audits=100
  if is_run extended; then objects=50000 backups=2000 audits=2000; fi
  # The cases take about half a second each, so two processes share them.
  check_audits audit_properties_2 $((audits / 2)) $((audits / 2)) >/dev/null &
  check_audits audit_properties_1 0 $((audits / 2))
  wait $!
  check backup_properties nice env "DKRON_HA_BACKUPS=$backups" cargo test --quiet --locked --test sidecar backup_properties::
  check properties nice env "DKRON_HA_OBJECTS=$objects" cargo test --quiet --locked --test properties -- --nocapture
}

# check_audits NAME OFFSET_OF_THE_FIRST_SEED CASES
check_audits() {
  check "$1" nice env "DKRON_HA_FIRST=$((${DKRON_HA_FIRST:-0} + $2))" "DKRON_HA_AUDITS=$3" \
    cargo test --quiet --locked --test sidecar audit_properties::
}
