# PodMonitors and alerting rules for the Prometheus Operator, and a dashboard for a Grafana that loads ConfigMaps with
# the label grafana_dashboard.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- podmonitor-webhook.yaml
- podmonitor-servers.yaml
- rules.yaml
configMapGenerator:
- name: dkron-ha-dashboard
  namespace: dkron-ha
  files:
  - dkron-ha.json
  options:
    disableNameSuffixHash: true
    labels:
      grafana_dashboard: "1"
