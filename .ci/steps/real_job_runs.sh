# shellcheck shell=bash

step_real_job_runs() {
  if [ -n "${DKRON_BIN:-}" ] && has go && [ -f "$IMAGE_ARCHIVE" ] && can_run_nodes; then
    check real_job_runs env DKRON_HA_IMAGE_TAR="$PWD/$IMAGE_ARCHIVE" DKRON_HA_PROGRAM="$PWD/$MAIN_PROGRAM" tests/e2e/cluster/run job_runs::
  else
    skip real_job_runs "it needs DKRON_BIN, and the same tools as the step 'cluster'"
  fi
}
