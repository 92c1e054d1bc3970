apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dkron-ha
  podMetricsEndpoints:
  - port: admin
    # The controller's series about a dkron cluster have that cluster's namespace.
    honorLabels: true
    relabelings:
    - {targetLabel: job, replacement: dkron-ha-webhook}
