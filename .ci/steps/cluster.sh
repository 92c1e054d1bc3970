# shellcheck shell=bash

step_cluster() {
  can_run_cluster cluster || return
  local name skipped=()
  # These scenarios take minutes each, or need real dkron, an earlier release, kube-router, cert-manager or Prometheus.
  # job_runs::short_rollout stands in for the longer restarts.
  for name in adoption:: agent_deployments::busy agent_discovery:: certificates:: check::reports comparison:: \
    findings::{faults,opt_out,pods}:: findings::jobs::{mistakes,out_of_memory,stuck} idle:: nodes:: \
    job_recovery::{crashes,live_runs,benchmark,missed} job_recovery::audit::{catch_up,daily,period,quiet} \
    job_recovery::audit::{every_without,random_faults,random_operator_and,restored_volume,saved,unreachable} \
    job_recovery::audit::{crash_in,failed_notification,leader_replaced,node_without,one_offs} \
    job_recovery::audit::{late_results,leader_killed,log_,only_server,outage_with,skip_during,undelivered} \
    job_runs::{routine,rolling,long_run,run_longer} jobs::{retries,survives,resumes,exports} \
    neighbours:: on_call::alerts policies:: ports:: production::{applied,survives} sizing:: restart:: restore:: stops:: \
    upgrade::{two_releases,from,mixed}; do
    skipped+=(--skip "$name")
  done
  DKRON_HA_ADDONS=0 check_build cluster run_cluster_suite "${skipped[@]}"
}
