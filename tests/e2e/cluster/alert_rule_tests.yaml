# Unit tests of deploy/monitoring/rules.yaml, with the rules' real durations. The scenario on_call::alert_rules runs
# them with `promtool test rules`, next to a file `rules` that holds the `spec` of rules.yaml,
# and a file `own-rules` with the manual's rule for a cluster that the controller does not watch.
#
# Each case is a dkron cluster, named after its situation. Series have one sample per minute, and time starts at 0.
rule_files: [rules, own-rules]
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
  - {eval_time: 9m, expr: &firing 'count by (alertname, dkron_cluster) (ALERTS{alertstate="firing", namespace!="billing"})', exp_samples: []}
  - {eval_time: 10m, expr: *firing, exp_samples: &pending [{labels: '{alertname="DkronTooFewVoters", dkron_cluster="pending"}', value: 1}]}
  - {eval_time: 30m, expr: *firing, exp_samples: *pending}

- name: no running server
  interval: 1m
  input_series:
  - *webhook
  # Prometheus has never seen a server of this cluster. In minutes 6 and 7, no controller is running.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="never-seen", pod="webhook-0"}', values: 1x5 stale}
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="never-seen", pod="webhook-1"}', values: _x8 1x22}
  # The controller's leader changes before the alert has fired.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="early-change", pod="webhook-0"}', values: 1x2 stale}
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="early-change", pod="webhook-1"}', values: _x4 1x26}
  # A server keeps crashing, so it is a scrape target too.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="crashing", pod="webhook-0"}', values: 1x30}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="crashing", pod="crashing-0"}', values: 0x30}
  promql_expr_test:
  - {eval_time: 2m, expr: &pages 'count by (alertname, namespace, dkron_cluster) (ALERTS{alertstate="firing", severity="critical", namespace="a"})', exp_samples: []}
  - eval_time: 5m
    expr: *pages
    exp_samples: &down
    - {labels: '{alertname="DkronNoLeader", namespace="a", dkron_cluster="never-seen"}', value: 1}
    - {labels: '{alertname="DkronNoLeader", namespace="a", dkron_cluster="early-change"}', value: 1}
    - {labels: '{alertname="DkronNoLeader", namespace="a", dkron_cluster="crashing"}', value: 1}
  - {eval_time: 7m, expr: *pages, exp_samples: *down}
  - {eval_time: 8m, expr: *pages, exp_samples: *down}
  - {eval_time: 30m, expr: *pages, exp_samples: *down}

- name: an outage that gets worse pages once
  interval: 1m
  input_series:
  - *webhook
  # The quorum is lost in minute 5, and the last server in minute 8. The servers return in minute 20, and elect in minute 21.
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="worse", pod="worse-0"}', values: 1x7 stale _x11 1x10}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="worse", pod="worse-0"}', values: 1x4 0x2 stale _x11 0 1x9}
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="worse", pod="webhook-0"}', values: _x9 1x10 stale}
  promql_expr_test:
  - {eval_time: 5m, expr: *pages, exp_samples: []}
  - {eval_time: 6m, expr: *pages, exp_samples: [&worse {labels: '{alertname="DkronNoLeader", namespace="a", dkron_cluster="worse"}', value: 1}]}
  - {eval_time: 21m, expr: *pages, exp_samples: []}
  - {eval_time: 30m, expr: &minutes 'sum by (alertname, dkron_cluster) (count_over_time(ALERTS{alertstate="firing", severity="critical", namespace="a"}[1d]))', exp_samples: [{labels: '{alertname="DkronNoLeader", dkron_cluster="worse"}', value: 15}]}

- name: ordinary times without a server
  interval: 1m
  input_series:
  - *webhook
  # A first installation pulls its images for two minutes.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="new"}', values: 1x2 stale}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="new", pod="new-0"}', values: 0x2 1x17}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="new", pod="new-0"}', values: _x3 1x17}
  # One of its servers starts at once, and waits for the others.
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="staggered", pod="staggered-0"}', values: 1x20}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="staggered", pod="staggered-0"}', values: 0x2 1x17}
  # The only server is replaced, and its volume takes two minutes to move.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="rollout"}', values: _x10 1x2 stale}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="rollout", pod="rollout-0"}', values: 1x9 stale _x2 1x7}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="rollout", pod="rollout-0"}', values: 1x9 stale _x2 1x7}
  # It is replaced again soon afterwards, by a rollback.
  - {series: 'dkron_ha_cluster_without_servers{namespace="a", dkron_cluster="rollback"}', values: _x10 1 stale _ 1 1 stale}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="rollback", pod="rollback-0"}', values: 1x9 stale 1 1 stale _ 1x5}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="rollback", pod="rollback-0"}', values: 1x9 stale 1 1 stale _ 1x5}
  - {series: 'up{job="dkron-ha-wrapper", namespace="a", dkron_cluster="deleted", pod="deleted-0"}', values: 1x9 0 stale}
  - {series: 'dkron_ha_wrapper_leader_known{namespace="a", dkron_cluster="deleted", pod="deleted-0"}', values: 1x9 stale}
  promql_expr_test:
  - {eval_time: 20m, expr: *minutes, exp_samples: []}

- name: the manual's rule for bare pods
  interval: 1m
  input_series:
  - *webhook
  - {series: 'dkron_ha_wrapper_leader_known{namespace="billing", dkron_cluster="dkron", pod="dkron-0"}', values: 1x9 stale}
  promql_expr_test:
  - {eval_time: 12m, expr: &own 'count by (namespace, dkron_cluster) (ALERTS{alertstate="firing", severity="critical"})', exp_samples: []}
  - {eval_time: 13m, expr: *own, exp_samples: [{labels: '{namespace="billing", dkron_cluster="dkron"}', value: 1}]}

- name: scaled to 0
  interval: 1m
  input_series:
  - *webhook
  - {series: 'dkron_ha_cluster_scaled_to_zero{namespace="a", dkron_cluster="off", pod="webhook-0"}', values: 1x30 stale}
  - {series: 'dkron_ha_cluster_scaled_to_zero{namespace="a", dkron_cluster="off", pod="webhook-1"}', values: _x33 1x40 stale}
  promql_expr_test:
  - {eval_time: 59m, expr: *firing, exp_samples: []}
  - {eval_time: 60m, expr: 'count by (alertname, severity) (ALERTS{alertstate="firing", namespace="a"})', exp_samples: [{labels: '{alertname="DkronScaledToZero", severity="info"}', value: 1}]}
  - {eval_time: 78m, expr: *firing, exp_samples: []}

- name: servers without a scrape target, and no webhook
  interval: 1m
  input_series:
  - {series: 'up{job="dkron-ha-webhook", namespace="dkron-ha", pod="webhook"}', values: 1x14 0x10}
  - {series: 'dkron_ha_running_clusters{namespace="dkron-ha", pod="webhook"}', values: 2x14 stale}
  promql_expr_test:
  - {eval_time: 9m, expr: &routed 'count by (alertname, namespace) (ALERTS{alertstate="firing", namespace!="billing"})', exp_samples: []}
  - {eval_time: 10m, expr: *routed, exp_samples: [{labels: '{alertname="DkronServersNotScraped", namespace="dkron-ha"}', value: 1}]}
  - {eval_time: 20m, expr: *routed, exp_samples: [{labels: '{alertname="DkronHaWebhookDown", namespace="dkron-ha"}', value: 1}]}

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
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="same-pod", pod="same-pod-0"}', values: 0x9 600x90}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="new-pod", pod="new-pod-0"}', values: _x10 600x90}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="leader-gone", pod="leader-gone-0"}', values: 0x9 600x2 stale}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="leader-gone", pod="leader-gone-1"}', values: 0x100}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="no-gap", pod="no-gap-0"}', values: 0x100}
  # The alert is for lost runs, and not for those that were caught up.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="lost", pod="lost-0"}', values: 0x9 600x90}
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="caught-up", pod="caught-up-0"}', values: 0x100}
  - {series: 'dkron_ha_label_missed_runs_timestamp_seconds{namespace="a", dkron_cluster="caught-up", pod="caught-up-0"}', values: 0x9 600x90}
  # A new leader reports a gap that ended more than an hour ago.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="old-gap", pod="old-gap-0"}', values: _x69 60x30}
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

- name: open misses
  interval: 1m
  input_series:
  - {series: 'up{job="dkron-ha-webhook", pod="webhook"}', values: 1x600}
  # Each cluster loses a run at 02:00. This job is daily, and at 05:00 its cluster has no leader for five minutes.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="daily", pod="daily-0"}', values: 0x119 7200x179 stale}
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="lost", namespace="a", dkron_cluster="daily", pod="daily-0"}', values: 0x119 1x179 stale}
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="lost", namespace="a", dkron_cluster="daily", pod="daily-1"}', values: _x305 1x295}
  # This one runs again at 02:05.
  - {series: 'dkron_ha_label_lost_runs_timestamp_seconds{namespace="a", dkron_cluster="frequent", pod="frequent-0"}', values: 0x119 7200x480}
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="lost", namespace="a", dkron_cluster="frequent", pod="frequent-0"}', values: 0x119 1x4 0x475}
  # This one is dismissed at 07:00, and its leader changes at 07:03.
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="unknown", namespace="a", dkron_cluster="dismissed", pod="dismissed-0"}', values: 0x119 1x299 0x2 stale}
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="unknown", namespace="a", dkron_cluster="dismissed", pod="dismissed-1"}', values: _x426 0x174}
  # This cluster is deleted at 04:00.
  - {series: 'dkron_ha_label_jobs_with_open_misses{state="lost", namespace="a", dkron_cluster="deleted", pod="deleted-0"}', values: 0x119 1x119 stale}
  promql_expr_test:
  - {eval_time: 119m, expr: *firing, exp_samples: []}
  - eval_time: 179m
    expr: *firing
    exp_samples:
    - &daily {labels: '{alertname="DkronRunsMissed", dkron_cluster="daily"}', value: 1}
    - &dismissed {labels: '{alertname="DkronRunsMissed", dkron_cluster="dismissed"}', value: 1}
    - &deleted {labels: '{alertname="DkronRunsMissed", dkron_cluster="deleted"}', value: 1}
    - {labels: '{alertname="DkronRunsMissed", dkron_cluster="frequent"}', value: 1}
  - {eval_time: 180m, expr: *firing, exp_samples: [*daily, *dismissed, *deleted]}
  - {eval_time: 303m, expr: *firing, exp_samples: [*daily, *dismissed]}
  - {eval_time: 420m, expr: *firing, exp_samples: [*daily]}
  - {eval_time: 424m, expr: *firing, exp_samples: [*daily]}
  - {eval_time: 9h, expr: *firing, exp_samples: [*daily]}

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

- name: overlapping runs
  interval: 1m
  input_series:
  - *webhook
  # The overlap is found in minute 5, and its leader is replaced in minute 10.
  - {series: 'dkron_ha_label_findings{code="DKHA-627", severity="warning", namespace="a", dkron_cluster="overlaps", pod="overlaps-0"}', values: _x5 1x4 stale}
  promql_expr_test:
  - {eval_time: 4m, expr: *firing, exp_samples: []}
  - {eval_time: 5m, expr: *firing, exp_samples: &overlaps [{labels: '{alertname="DkronRunsOverlapped", dkron_cluster="overlaps"}', value: 1}]}
  - {eval_time: 20m, expr: *firing, exp_samples: *overlaps}
  - {eval_time: 25m, expr: *firing, exp_samples: []}

- name: held jobs
  interval: 1m
  input_series:
  - *webhook
  # In minute 10, a new leader has not read the jobs yet. A person acts in minute 20.
  - {series: 'dkron_ha_label_jobs_copy_problem{code="DKHA-411", namespace="a", dkron_cluster="held", pod="held-0"}', values: 1x9 stale}
  - {series: 'dkron_ha_label_jobs_copy_problem{code="DKHA-411", namespace="a", dkron_cluster="held", pod="held-1"}', values: _x11 1x8 stale}
  # An agent does not answer for a moment after the restore.
  - {series: 'dkron_ha_label_jobs_copy_problem{code="DKHA-411", namespace="a", dkron_cluster="brief"}', values: 1 stale}
  promql_expr_test:
  - {eval_time: 2m, expr: *firing, exp_samples: []}
  - {eval_time: 3m, expr: *firing, exp_samples: &held [{labels: '{alertname="DkronRestoreHeld", dkron_cluster="held"}', value: 1}]}
  - {eval_time: 10m, expr: *firing, exp_samples: *held}
  - {eval_time: 19m, expr: *firing, exp_samples: *held}
  - {eval_time: 22m, expr: *firing, exp_samples: []}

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

- name: a token that is not renewed
  interval: 1m
  input_series:
  - *webhook
  - {series: 'dkron_ha_label_token_problem{namespace="a", dkron_cluster="old", pod="old-0"}', values: 0x20}
  - {series: 'dkron_ha_label_token_problem{namespace="a", dkron_cluster="old", pod="old-1"}', values: 1x20}
  # A new token takes a minute or two to reach the pod.
  - {series: 'dkron_ha_label_token_problem{namespace="a", dkron_cluster="revoked", pod="revoked-0"}', values: 1 1 0x20}
  promql_expr_test:
  - {eval_time: 4m, expr: *firing, exp_samples: []}
  - {eval_time: 5m, expr: *firing, exp_samples: [{labels: '{alertname="DkronTokenNotRenewed", dkron_cluster="old"}', value: 1}]}
