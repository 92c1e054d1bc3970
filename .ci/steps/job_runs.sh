# shellcheck shell=bash

step_job_runs() {
  check_wrappers job_runs job_runs_
}
