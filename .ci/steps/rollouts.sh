# shellcheck shell=bash

step_rollouts() {
  check rollouts env DKRON_HA_ROLLOUTS=200 cargo test --locked --test webhook_process
}
