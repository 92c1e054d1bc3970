# Unit tests of deploy/monitoring/rules.yaml, with the rules' real durations. The scenario on_call::alerts_fire runs
# them with `promtool test rules`, next to a file `rules` that holds the `spec` of rules.yaml.
#
# Each case is a dkron cluster, named after its situation. Series have one sample per minute, and time starts at 0.
rule_files: [rules]
evaluation_interval: 1m
tests:
- name: fewer voters than replicas
  interval: 1m
  input_series:
  - &webhook {series: 'up{job="dkron-ha-webhook", pod="webhook"}', values: 1x200}
  # The third server was drained and has left Raft. Its Pending pod has no IP address, so it is not a scrape target.
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 1x30}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 1x30}
  - {series: 'up{job="dkron-ha-label-updater", namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 1x30}
  - {series: 'up{job="dkron-ha-label-updater", namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_ready{namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_ready{namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 1x30}
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 0x30}
  - {series: 'dkron_ha_wrapper_raft_servers{voter="true", namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 2x30}
  - {series: 'dkron_ha_wrapper_raft_servers{voter="true", namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 2x30}
  - {series: 'dkron_ha_label_desired_replicas{namespace="a", dkron_cluster="pending", pod="pending-0"}', values: 3x30}
  - {series: 'dkron_ha_label_desired_replicas{namespace="a", dkron_cluster="pending", pod="pending-1"}', values: 3x30}
  # The third server returns after nine minutes.
  - {series: 'dkron_ha_wrapper_raft_servers{voter="true", namespace="a", dkron_cluster="returns"}', values: 2x8 3x21}
  - {series: 'dkron_ha_wrapper_raft_servers{voter="false", namespace="a", dkron_cluster="returns"}', values: 0x30}
  - {series: 'dkron_ha_label_desired_replicas{namespace="a", dkron_cluster="returns"}', values: 3x30}
  - {series: 'dkron_ha_wrapper_raft_servers{voter="true", namespace="a", dkron_cluster="bare-pods"}', values: 2x30}
  - {series: 'dkron_ha_label_desired_replicas{namespace="a", dkron_cluster="bare-pods"}', values: 0x30}
  - {series: 'dkron_ha_wrapper_raft_servers{voter="true", namespace="a", dkron_cluster="old-sidecars"}', values: 2x30}
  promql_expr_test:
  - {eval_time: 9m, expr: &firing 'count by (alertname, dkron_cluster) (ALERTS{alertstate="firing"})', exp_samples: []}
  - {eval_time: 10m, expr: *firing, exp_samples: &pending [{labels: '{alertname="DkronTooFewVoters", dkron_cluster="pending"}', value: 1}]}
  - {eval_time: 30m, expr: *firing, exp_samples: *pending}

- name: blocked jobs
  interval: 1m
  input_series:
  - *webhook
  # Two jobs are blocked from minute 5 to minute 14, and the leader changes in minute 10.
  - {series: 'dkron_ha_label_jobs_blocked{namespace="a", dkron_cluster="blocked", pod="blocked-0"}', values: 0x4 2x4 0x10}
  - {series: 'dkron_ha_label_jobs_blocked{namespace="a", dkron_cluster="blocked", pod="blocked-1"}', values: 0x9 2x4 0x5}
  - {series: 'dkron_ha_label_jobs_blocked{namespace="a", dkron_cluster="briefly", pod="briefly-0"}', values: 0x5 1 0x13}
  promql_expr_test:
  - {eval_time: 5m, expr: *firing, exp_samples: []}
  - {eval_time: 6m, expr: *firing, exp_samples: &blocked [{labels: '{alertname="DkronJobBlocked", dkron_cluster="blocked"}', value: 1}]}
  - {eval_time: 10m, expr: *firing, exp_samples: *blocked}
  - {eval_time: 15m, expr: *firing, exp_samples: []}

- name: missed runs
  interval: 1m
  input_series:
  - *webhook
  # In each of these three clusters, a gap ends in minute 10.
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="same-pod", pod="same-pod-0"}', values: 0x9 600x90}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="new-pod", pod="new-pod-0"}', values: _x10 600x90}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="leader-gone", pod="leader-gone-0"}', values: 0x9 600x2 stale}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="leader-gone", pod="leader-gone-1"}', values: 0x100}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="no-gap", pod="no-gap-0"}', values: 0x100}
  # A sidecar that also reports lost runs raises the alert for those, and not for runs that it has caught up.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="lost", pod="lost-0"}', values: 0x9 600x90}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="caught-up", pod="caught-up-0"}', values: 0x100}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="caught-up", pod="caught-up-0"}', values: 0x9 600x90}
  # A new leader reports a gap that ended more than an hour ago.
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="old-gap", pod="old-gap-0"}', values: _x69 60x30}
  promql_expr_test:
  - {eval_time: 9m, expr: *firing, exp_samples: []}
  - eval_time: 10m
    expr: *firing
    exp_samples: &missed
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="same-pod"}', value: 1}
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="new-pod"}', value: 1}
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="leader-gone"}', value: 1}
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="lost"}', value: 1}
  - {eval_time: 69m, expr: *firing, exp_samples: *missed}
  - {eval_time: 70m, expr: *firing, exp_samples: []}

- name: repaired runs
  interval: 1m
  input_series:
  - *webhook
  # A person has run the missed jobs after ten minutes. Ten minutes later, another run is lost.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="repaired", pod="repaired-0"}', values: 0x9 600x9 0x9 1800x9}
  - {series: 'dkron_ha_label_repaired_runs_timestamp_seconds{namespace="a", dkron_cluster="repaired", pod="repaired-0"}', values: 0x19 1200x9 0x9}
  promql_expr_test:
  - eval_time: 19m
    expr: *firing
    exp_samples: &open
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="repaired"}', value: 1}
  - {eval_time: 20m, expr: *firing, exp_samples: []}
  - {eval_time: 30m, expr: *firing, exp_samples: *open}

- name: stopped scheduler
  interval: 1m
  input_series:
  - *webhook
  # The scheduler runs on neither of two successive leaders.
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="stopped", pod="stopped-0"}', values: 1x2 0x7}
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="stopped", pod="stopped-1"}', values: 0x2 1x7}
  - {series: 'dkron_ha_label_scheduler_running{namespace="a", dkron_cluster="stopped", pod="stopped-0"}', values: 0x10}
  - {series: 'dkron_ha_label_scheduler_running{namespace="a", dkron_cluster="stopped", pod="stopped-1"}', values: 0x10}
  # The gauge is also 1 if the sidecar cannot tell whether the scheduler runs.
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="slow-start", pod="slow-start-0"}', values: 1x10}
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="slow-start", pod="slow-start-1"}', values: 0x10}
  - {series: 'dkron_ha_label_scheduler_running{namespace="a", dkron_cluster="slow-start", pod="slow-start-0"}', values: 0x3 1x6}
  - {series: 'dkron_ha_label_scheduler_running{namespace="a", dkron_cluster="slow-start", pod="slow-start-1"}', values: 0x10}
  # The leader's sidecar is from a release without the metric, and a follower's is not.
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="old-leader", pod="old-leader-0"}', values: 1x10}
  - {series: 'dkron_ha_wrapper_leads{namespace="a", dkron_cluster="old-leader", pod="old-leader-1"}', values: 0x10}
  - {series: 'dkron_ha_label_scheduler_running{namespace="a", dkron_cluster="old-leader", pod="old-leader-1"}', values: 0x10}
  # This pod has the same name as a leader in another namespace.
  - {series: 'dkron_ha_wrapper_leads{namespace="b", dkron_cluster="old-leader", pod="old-leader-0"}', values: 0x10}
  - {series: 'dkron_ha_label_scheduler_running{namespace="b", dkron_cluster="old-leader", pod="old-leader-0"}', values: 0x10}
  promql_expr_test:
  - {eval_time: 4m, expr: *firing, exp_samples: []}
  - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="DkronSchedulerStopped", dkron_cluster="stopped"}', value: 1}]}

- name: findings
  interval: 1m
  input_series:
  - *webhook
  - {series: 'dkron_ha_label_findings{code="DKHA-616", severity="error", namespace="a", dkron_cluster="no-node"}', values: 2x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-617", severity="warning", namespace="a", dkron_cluster="failing"}', values: 1x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-617", severity="warning", namespace="a", dkron_cluster="flaky"}', values: 1x9 stale}
  - {series: 'dkron_ha_label_findings{code="DKHA-312", severity="warning", namespace="a", dkron_cluster="agents"}', values: 3x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-613", severity="error", namespace="a", dkron_cluster="crash-loop"}', values: 1x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-613", severity="warning", namespace="a", dkron_cluster="one-crash"}', values: 1x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-621", severity="error", namespace="a", dkron_cluster="new-api"}', values: 1x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-307", severity="error", namespace="a", dkron_cluster="full"}', values: 1x20}
  - {series: 'dkron_ha_label_findings{code="DKHA-619", severity="warning", namespace="a", dkron_cluster="never-runs"}', values: 1x20}
  promql_expr_test:
  - {eval_time: 0m, expr: *firing, exp_samples: []}
  - {eval_time: 4m, expr: *firing, exp_samples: [&node {labels: '{alertname="DkronJobsWithoutNode", dkron_cluster="no-node"}', value: 1}]}
  - eval_time: 15m
    expr: *firing
    exp_samples:
    - *node
    - {labels: '{alertname="DkronJobsFailing", dkron_cluster="failing"}', value: 1}
    - {labels: '{alertname="DkronAgentsNotJoined", dkron_cluster="agents"}', value: 1}
    - {labels: '{alertname="DkronRunsNotChecked", dkron_cluster="new-api"}', value: 1}
    - {labels: '{alertname="DkronVolumeFillingUp", dkron_cluster="full"}', value: 1}
    - {labels: '{alertname="DkronJobsMisconfigured", dkron_cluster="never-runs"}', value: 1}
    - {labels: '{alertname="DkronUnhealthy", dkron_cluster="crash-loop"}', value: 1}

- name: runs that take too long
  interval: 1m
  input_series:
  - *webhook
  # The run is found in minute 5, and ends in minute 15. In minute 10, a new leader has not found it yet.
  - {series: 'dkron_ha_label_findings{code="DKHA-623", severity="warning", namespace="a", dkron_cluster="hangs", pod="hangs-0"}', values: _x5 1x4 stale}
  - {series: 'dkron_ha_label_findings{code="DKHA-623", severity="warning", namespace="a", dkron_cluster="hangs", pod="hangs-1"}', values: _x11 1x3 stale}
  # An invalid limit is a mistake in the job, and not a long run.
  - {series: 'dkron_ha_label_findings{code="DKHA-624", severity="warning", namespace="a", dkron_cluster="invalid"}', values: _x5 1x20}
  promql_expr_test:
  - {eval_time: 4m, expr: *firing, exp_samples: []}
  - {eval_time: 5m, expr: *firing, exp_samples: &hangs [{labels: '{alertname="DkronRunTooLong", dkron_cluster="hangs"}', value: 1}]}
  - {eval_time: 10m, expr: *firing, exp_samples: *hangs}
  - {eval_time: 15m, expr: *firing, exp_samples: *hangs}
  - {eval_time: 17m, expr: *firing, exp_samples: []}
  - {eval_time: 20m, expr: *firing, exp_samples: [{labels: '{alertname="DkronJobsMisconfigured", dkron_cluster="invalid"}', value: 1}]}

- name: sidecars that are not scraped
  interval: 1m
  input_series:
  - *webhook
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="down", pod="down-0"}', values: 1x20}
  - {series: 'up{job="dkron-ha-label-updater", namespace="a", dkron_cluster="down", pod="down-0"}', values: 0x20}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="down", pod="down-0"}', values: 1x20}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="no-target", pod="no-target-0"}', values: 1x20}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="no-target", pod="no-target-0"}', values: 1x20}
  promql_expr_test:
  - {eval_time: 9m, expr: *firing, exp_samples: []}
  - eval_time: 10m
    expr: *firing
    exp_samples:
    - {labels: '{alertname="DkronSidecarNotScraped", dkron_cluster="down"}', value: 1}
    - {labels: '{alertname="DkronSidecarNotScraped", dkron_cluster="no-target"}', value: 1}
