# Alerts for dkron clusters and the webhook. Without the Prometheus Operator, use the contents of `spec` as a rule file.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  groups:
  - name: dkron-ha
    rules:
    # One alert covers every way of having no leader, so that an outage pages once even if it gets worse. Its cases are:
    # 1. Servers are running, and the cluster is over two minutes old.
    # 2. The controller has seen no running server for two minutes. That allows for an image pull or a volume's move.
    # 3. The alert is already firing. This bridges a change of the case, or of the controller's leader.
    - alert: DkronNoLeader
      expr: |-
        group by (namespace, dkron_cluster) (
          (
            (up{job="dkron-ha-wrapper"} unless on (namespace, dkron_cluster) dkron_ha_cluster_without_servers)
            and on (namespace, dkron_cluster)
            (max_over_time(up{job="dkron-ha-wrapper"}[1m] offset 2m) or dkron_ha_cluster_without_servers offset 2m)
          ) or (
            dkron_ha_cluster_without_servers
            and on (namespace, dkron_cluster) max_over_time(dkron_ha_cluster_without_servers[2m] offset 2m)
            unless on (namespace, dkron_cluster) max_over_time(dkron_ha_wrapper_leader_known[2m]) == 1
          ) or (
            (max_over_time(up{job="dkron-ha-wrapper"}[3m]) or max_over_time(dkron_ha_cluster_without_servers[3m]))
            and on (namespace, dkron_cluster) ALERTS{alertname="DkronNoLeader", alertstate="firing"}
          )
        ) unless on (namespace, dkron_cluster) (dkron_ha_wrapper_leader_known == 1 or dkron_ha_cluster_scaled_to_zero)
      for: 1m
      labels: {severity: critical}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has no leader, so no jobs are running.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which servers are missing, and what the others are waiting for. For the next steps, run "dkron-ha explain DkronNoLeader".
    # max_over_time keeps the hour running through a change of the controller's leader.
    - alert: DkronScaledToZero
      expr: max by (namespace, dkron_cluster) (max_over_time(dkron_ha_cluster_scaled_to_zero[3m])) unless on (namespace, dkron_cluster) dkron_ha_wrapper_leader_known == 1
      for: 1h
      labels: {severity: info}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} is scaled to 0, so no jobs are running.
        description: If that is not intended, run "kubectl scale -n {{ $labels.namespace }} statefulset/{{ $labels.dkron_cluster }} --replicas=3". For the next steps, run "dkron-ha explain DkronScaledToZero".
    - alert: DkronTwoLeaders
      expr: sum by (namespace, dkron_cluster) (dkron_ha_wrapper_leads) > 1
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has more than one leader, so jobs may run twice.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which servers are leaders. For the next steps, run "dkron-ha explain DkronTwoLeaders".
    - alert: DkronVoterMissing
      expr: max by (namespace, dkron_cluster) (dkron_ha_wrapper_raft_servers{voter="true"}) > sum by (namespace, dkron_cluster) (dkron_ha_wrapper_ready)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} is missing a Raft voter. Another failure may break quorum.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which server is missing. For the next steps, run "dkron-ha explain DkronVoterMissing".
    # A drained server leaves Raft, and is not scraped while its new pod is Pending, so no other alert notices it.
    - alert: DkronTooFewVoters
      expr: max by (namespace, dkron_cluster) (dkron_ha_wrapper_raft_servers{voter="true"}) < max by (namespace, dkron_cluster) (dkron_ha_label_desired_replicas)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has fewer Raft voters than its StatefulSet has replicas. Another failure may break quorum.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which server is missing, and "kubectl describe pods -n {{ $labels.namespace }} -l dkron-ha.io/server-of={{ $labels.dkron_cluster }}" if its pod is Pending. For the next steps, run "dkron-ha explain DkronTooFewVoters".
    - alert: DkronServerNotReady
      expr: dkron_ha_wrapper_ready == 0 or up{job="dkron-ha-wrapper"} == 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron server {{ $labels.namespace }}/{{ $labels.pod }} is not ready, or cannot be scraped.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the state of the server. For the next steps, run "dkron-ha explain DkronServerNotReady".
    - alert: DkronDied
      expr: increase(dkron_ha_wrapper_dkron_deaths_total[10m]) > 0
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: dkron exited unexpectedly in pod {{ $labels.namespace }}/{{ $labels.pod }} and was restarted.
        description: Run "kubectl logs -n {{ $labels.namespace }} {{ $labels.pod }}" to find the cause. For the next steps, run "dkron-ha explain DkronDied".
    # Only the leader's gauge counts. Followers report 0.
    - alert: DkronSchedulerStopped
      expr: max by (namespace, dkron_cluster) (dkron_ha_label_scheduler_running and on (namespace, pod) dkron_ha_wrapper_leads == 1) == 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has a leader, but its scheduler is not running, so no jobs are starting.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to find the leader, and "kubectl logs -n {{ $labels.namespace }} -l dkron-ha.io/server-of={{ $labels.dkron_cluster }} --prefix --tail=50" to read its log. For the next steps, run "dkron-ha explain DkronSchedulerStopped".
    - alert: DkronJobBlocked
      expr: max by (namespace, dkron_cluster) (dkron_ha_label_jobs_blocked) > 0
      for: 1m
      labels: {severity: warning}
      annotations:
        summary: A job of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} cannot run, because an unfinished execution blocks it.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which jobs are blocked. For the next steps, run "dkron-ha explain DkronJobBlocked".
    # dkron_ha_label_findings has the findings that "dkron-ha status" shows. Only the leader's sidecar reports them.
    - alert: DkronJobsWithoutNode
      expr: sum by (namespace, dkron_cluster) (dkron_ha_label_findings{code="DKHA-616"}) > 0
      for: 1m
      labels: {severity: critical}
      annotations:
        summary: Jobs of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} cannot run, because no live node has their tags.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the jobs, their tags, and the tags of the live nodes. For the next steps, run "dkron-ha explain DkronJobsWithoutNode".
    - alert: DkronJobsFailing
      expr: sum by (namespace, dkron_cluster) (dkron_ha_label_findings{code="DKHA-617"}) > 0
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: The last run of a job of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has failed.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the jobs, and "dkron-ha jobs logs -n {{ $labels.namespace }} JOB --failed" for the output of one. For the next steps, run "dkron-ha explain DkronJobsFailing".
    # max_over_time keeps the alert firing until a new leader has found the run again.
    - alert: DkronRunTooLong
      expr: max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_findings{code="DKHA-623"}[2m])) > 0
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: A run of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} takes too long. If its job forbids overlapping runs, dkron skips that job.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the job and its node, and "dkron-ha jobs stop -n {{ $labels.namespace }} JOB" to end the run. For the next steps, run "dkron-ha explain DkronRunTooLong".
    # Only the leader that has found an overlap reports it, so the range keeps the alert firing for a while after that leader.
    - alert: DkronRunsOverlapped
      expr: max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_findings{code="DKHA-627"}[15m])) > 0
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has started a job beside its earlier run, although the job forbids that.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the job and both runs. For the next steps, run "dkron-ha explain DkronRunsOverlapped".
    - alert: DkronAgentsNotJoined
      expr: sum by (namespace, dkron_cluster) (dkron_ha_label_findings{code="DKHA-312"}) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: Agents of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} are not members, so they receive no runs.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the agents and the cause. For the next steps, run "dkron-ha explain DkronAgentsNotJoined".
    # The label `finding` keeps the finding's severity, so that a lasting warning does not hide a later error.
    - alert: DkronRunsNotChecked
      expr: sum by (namespace, dkron_cluster, code, finding) (label_replace(dkron_ha_label_findings{code=~"DKHA-(605|621)"}, "finding", "$1", "severity", "(.*)")) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: Missed runs or blocked jobs of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} cannot be detected.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the cause. For the next steps, run "dkron-ha explain DkronRunsNotChecked".
    - alert: DkronVolumeFillingUp
      expr: sum by (namespace, dkron_cluster, code) (dkron_ha_label_findings{code=~"DKHA-(307|315)"}) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: A data volume of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} is almost full, full or read-only.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the servers and the fix. For the next steps, run "dkron-ha explain DkronVolumeFillingUp".
    - alert: DkronJobsMisconfigured
      expr: sum by (namespace, dkron_cluster, code) (dkron_ha_label_findings{code=~"DKHA-(609|619|620|624)"}) > 0
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: A job of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} never runs, runs twice, or has a setting that dkron-ha ignores, because of how it was saved.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the jobs and the fix. For the next steps, run "dkron-ha explain DkronJobsMisconfigured".
    # This covers every error that has no alert of its own.
    - alert: DkronUnhealthy
      expr: sum by (namespace, dkron_cluster, code) (dkron_ha_label_findings{severity="error", code!~"DKHA-(307|411|413|414|416|518|601|605|610|611|614|616|621)"}) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has the problem {{ $labels.code }}.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the cause and the fix. For the next steps, run "dkron-ha explain DkronUnhealthy".
    - alert: DkronSidecarNotScraped
      expr: up{job="dkron-ha-wrapper"} == 1 unless on (namespace, pod) up{job="dkron-ha-label-updater"} == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The sidecar of dkron server {{ $labels.namespace }}/{{ $labels.pod }} is not being scraped, so no alert about jobs can fire while it is the leader.
        description: Run "kubectl describe pod -n {{ $labels.namespace }} {{ $labels.pod }}" to see whether the sidecar is running. For the next steps, run "dkron-ha explain DkronSidecarNotScraped".
    - alert: DkronServersNotScraped
      expr: max by (namespace) (dkron_ha_running_clusters) > 0 unless on () up{job="dkron-ha-wrapper"}
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron servers are running, but Prometheus has no target for any of them, so most alerts cannot fire.
        description: Run "dkron-ha check" to see whether Prometheus loads the PodMonitor dkron-ha-servers. For the next steps, run "dkron-ha explain DkronServersNotScraped".
    # Its cases are:
    # 1. A miss is open: its job has not run since, and was not dismissed.
    # 2. The alert is already firing, and no leader says whether a miss is open. This bridges a change of leader.
    # 3. A run was lost within the last hour, and no person has dealt with all losses since. A timestamp also works for a new
    #    pod, and max_over_time for one that is gone.
    - alert: DkronRunsMissed
      expr: |-
        max by (namespace, dkron_cluster) (dkron_ha_label_jobs_with_open_misses) > 0
        or (
          max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_jobs_with_open_misses[15m])) > 0
          and on (namespace, dkron_cluster) ALERTS{alertname="DkronRunsMissed", alertstate="firing"}
          unless on (namespace, dkron_cluster) dkron_ha_label_jobs_with_open_misses
        ) or (
          time() - (max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_lost_runs_timestamp_seconds[1h])) > 0) < 3600
          unless max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_repaired_runs_timestamp_seconds[1h])) >= max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_lost_runs_timestamp_seconds[1h]) > 0)
        )
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has lost runs, or may have.
        description: Run "dkron-ha jobs run --missed --set {{ $labels.dkron_cluster }} -n {{ $labels.namespace }} --dry-run" to see which jobs have lost a run, and then "dkron-ha jobs run --missed --set {{ $labels.dkron_cluster }} -n {{ $labels.namespace }}" to start them. For the next steps, run "dkron-ha explain DkronRunsMissed".
    # The range bridges a change of leader.
    - alert: DkronRestoreHeld
      expr: max by (namespace, dkron_cluster) (max_over_time(dkron_ha_label_jobs_copy_problem{code=~"DKHA-(411|413|414|416)"}[2m])) > 0
      for: 3m
      labels: {severity: critical}
      annotations:
        summary: Jobs of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} do not run after a loss of its data or an unfinished command, until a person acts.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the jobs and the fix. For the next steps, run "dkron-ha explain DkronRestoreHeld".
    - alert: DkronJobsNotCopied
      expr: dkron_ha_label_jobs_copy_problem{code!~"DKHA-(411|413|414|416)"} == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The jobs of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} cannot be backed up or restored, or some are missing.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the cause, and "dkron-ha explain {{ $labels.code }}" for the fix. For the next steps, run "dkron-ha explain DkronJobsNotCopied".
    - alert: DkronTokenNotRenewed
      expr: max by (namespace, dkron_cluster) (dkron_ha_label_token_problem) == 1
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: The sidecars of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} have no token, or one that is not being renewed.
        description: Run "dkron-ha check -n {{ $labels.namespace }}" to see why, and when the token expires. For the next steps, run "dkron-ha explain DkronTokenNotRenewed".
    - alert: DkronHaWebhookDown
      expr: absent(up{job="dkron-ha-webhook"} == 1 unless on (pod) dkron_ha_not_ready == 1)
      for: 5m
      # absent() has no namespace. If you install dkron-ha elsewhere, change this label too; the chart does.
      labels: {severity: critical, namespace: dkron-ha}
      annotations:
        summary: No replica of the dkron-ha webhook is ready, so dkron pods cannot be created.
        description: Run "dkron-ha check" to diagnose the installation. For the next steps, run "dkron-ha explain DkronHaWebhookDown".
    - alert: DkronHaCertificateExpires
      expr: dkron_ha_certificate_expiry_seconds - time() < 2 * 86400
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The serving certificate of webhook pod {{ $labels.namespace }}/{{ $labels.pod }} expires within two days.
        description: Run "kubectl logs -n {{ $labels.namespace }} {{ $labels.pod }}" to see why it was not renewed. For the next steps, run "dkron-ha explain DkronHaCertificateExpires".
