# Image of the webhook, and of what it puts into dkron pods: both come in one.
image:
  repository: dkron-ha
  # The chart's appVersion where it is empty.
  tag: ""
  # sha256:…; counts instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Where the webhook's certificate comes from:
#   self          an authority that the webhook keeps in the Secret dkron-ha-ca; nothing to make, nothing to renew
#   files         the Secret dkron-ha-tls, which is yours: tls.crt and tls.key for dkron-ha.<namespace>.svc; see caBundle
#   cert-manager  the same Secret, which cert-manager keeps; it must be there before the chart is
# The chart itself makes no certificate: it would be another one with each rendering.
certificates: self
# With files: PEM of the authority that the API server is to trust. Empty: something else writes it into the registration.
caBundle: ""

# What becomes of a dkron server that nobody injects, should the registration be gone: deny, warn or off.
guard: deny

# Whether the controller makes what dkron pods need around them: auto or never. With never its rights are left out too, and each namespace
# needs what `dkron-ha manifests --for-namespace NAME` prints.
controller: auto

# One is replaced while the other answers. With 1 there is no disruption budget.
replicas: 2
# Such as system-cluster-critical.
priorityClassName: ""
# No CPU limit: throttling would make people wait at `kubectl apply`.
resources:
  requests:
    cpu: 50m
    memory: 32Mi
  limits:
    memory: 256Mi
nodeSelector: {}
tolerations: []
podAnnotations: {}

networkPolicy:
  enabled: true
  # At which the webhook may reach API servers.
  apiServerPorts: [443, 6443, 8443, 16443]

monitoring:
  # For the Prometheus Operator: who is scraped, and the alerts.
  podMonitors: false
  rules: false
  # By which your Prometheus selects both, such as release: kube-prometheus-stack.
  labels: {}
  # A ConfigMap labelled grafana_dashboard.
  dashboard: false

# Flags of `dkron-ha serve` that differ from the built-in ones, without their dashes: ports (webhook-port, admin-port, wrapper-port,
# label-port) and the defaults of annotations, such as grace: 600. All of them: docs/reference.md.
settings: {}
