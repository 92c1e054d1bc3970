# Without the operator: what stands below `spec` is a rule file.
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
        summary: Nobody leads {{ $labels.namespace }}/{{ $labels.dkron_cluster }}, so no job runs.
        description: Run dkron-ha status -n {{ $labels.namespace }}
    - alert: DkronTwoLeaders
      expr: sum by (namespace, dkron_cluster) (dkron_ha_wrapper_leads) > 1
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: More than one server leads {{ $labels.namespace }}/{{ $labels.dkron_cluster }}, so jobs may run twice.
        description: Run dkron-ha status -n {{ $labels.namespace }}
    - alert: DkronVoterMissing
      expr: max by (namespace, dkron_cluster) (dkron_ha_wrapper_raft_servers{voter="true"}) > sum by (namespace, dkron_cluster) (dkron_ha_wrapper_ready)
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: A voter of {{ $labels.namespace }}/{{ $labels.dkron_cluster }} is missing; the next one may cost the quorum.
        description: Run dkron-ha status -n {{ $labels.namespace }}
    - alert: DkronServerNotReady
      expr: dkron_ha_wrapper_ready == 0 or up{job="dkron-ha-wrapper"} == 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The server {{ $labels.namespace }}/{{ $labels.pod }} takes no part.
        description: Run dkron-ha status -n {{ $labels.namespace }}
    - alert: DkronDied
      expr: increase(dkron_ha_wrapper_dkron_deaths_total[10m]) > 0
      for: 0m
      labels: {severity: warning}
      annotations:
        summary: dkron died in {{ $labels.namespace }}/{{ $labels.pod }}, and was started again.
        description: Run kubectl logs -n {{ $labels.namespace }} {{ $labels.pod }}
    - alert: DkronJobsNotCopied
      expr: dkron_ha_label_jobs_copy_problem == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The jobs of {{ $labels.namespace }}/{{ $labels.dkron_cluster }} are not copied, or not restored.
        description: Run dkron-ha explain {{ $labels.code }}
    - alert: DkronHaWebhookDown
      expr: absent(up{job="dkron-ha-webhook"} == 1 unless on (pod) dkron_ha_not_ready == 1)
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: No replica of the webhook is ready, so no dkron pod can be created.
        description: Run dkron-ha check
    - alert: DkronHaCertificateExpires
      expr: dkron_ha_certificate_expiry_seconds - time() < 2 * 86400
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: The certificate of {{ $labels.namespace }}/{{ $labels.pod }} expires within two days.
        description: Run dkron-ha explain DKHA-504
