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
    - alert: DkronNoLeader
      expr: max by (namespace, dkron_cluster) (dkron_ha_wrapper_leader_known or up{job="dkron-ha-wrapper"} * 0) == 0
      for: 1m
      labels: {severity: critical}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has no leader, so no jobs are running.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see what each server is waiting for.
    - alert: DkronTwoLeaders
      expr: sum by (namespace, dkron_cluster) (dkron_ha_wrapper_leads) > 1
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} has more than one leader, so jobs may run twice.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which servers are leaders.
    - alert: DkronVoterMissing
      expr: max by (namespace, dkron_cluster) (dkron_ha_wrapper_raft_servers{voter="true"}) > sum by (namespace, dkron_cluster) (dkron_ha_wrapper_ready)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} is missing a Raft voter. Another failure may break quorum.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see which server is missing.
    - alert: DkronServerNotReady
      expr: dkron_ha_wrapper_ready == 0 or up{job="dkron-ha-wrapper"} == 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: dkron server {{ $labels.namespace }}/{{ $labels.pod }} is not ready, or cannot be scraped.
        description: Run "dkron-ha status -n {{ $labels.namespace }}" to see the state of the server.
    - alert: DkronDied
      expr: increase(dkron_ha_wrapper_dkron_deaths_total[10m]) > 0
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: dkron exited unexpectedly in pod {{ $labels.namespace }}/{{ $labels.pod }} and was restarted.
        description: Run "kubectl logs -n {{ $labels.namespace }} {{ $labels.pod }}" to find the cause.
    - alert: DkronJobsNotCopied
      expr: dkron_ha_label_jobs_copy_problem == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The jobs of dkron cluster {{ $labels.namespace }}/{{ $labels.dkron_cluster }} cannot be backed up or restored.
        description: Run "dkron-ha explain {{ $labels.code }}" for the cause and the fix.
    - alert: DkronHaWebhookDown
      expr: absent(up{job="dkron-ha-webhook"} == 1 unless on (pod) dkron_ha_not_ready == 1)
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: No replica of the dkron-ha webhook is ready, so dkron pods cannot be created.
        description: Run "dkron-ha check" to diagnose the installation.
    - alert: DkronHaCertificateExpires
      expr: dkron_ha_certificate_expiry_seconds - time() < 2 * 86400
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The serving certificate of webhook pod {{ $labels.namespace }}/{{ $labels.pod }} expires within two days.
        description: Run "dkron-ha explain DKHA-504" for the causes and the fix.
