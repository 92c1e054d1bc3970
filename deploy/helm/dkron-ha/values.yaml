# The image of the webhook. The containers that are injected into dkron pods use the same image.
image:
  repository: dkron-ha
  # Defaults to the chart's appVersion. A released chart adds the digest of its image, so set a tag to use your own build.
  tag: ""
  # A digest (sha256:…). If set, the tag is ignored.
  digest: ""
  pullPolicy: IfNotPresent
# Pull secrets for the webhook's pods. dkron pods need their own: see docs/install.md.
imagePullSecrets: []

# The source of the webhook's serving certificate:
#   self          The built-in CA, stored in the Secret dkron-ha-ca. The webhook creates and renews everything itself.
#   files         Your own Secret dkron-ha-tls, with tls.crt and tls.key for dkron-ha.<namespace>.svc. See caBundle.
#   cert-manager  cert-manager maintains the Secret dkron-ha-tls. Install cert-manager before this chart.
# The chart does not generate a certificate, because every rendering would produce a different one.
certificates: self
# With `certificates: files`, the PEM certificate of the CA that the API server should trust. Leave it empty if another
# tool writes caBundle in the MutatingWebhookConfiguration.
caBundle: ""

# What to do with a dkron server pod that was not injected, for example because the MutatingWebhookConfiguration was
# deleted: deny (reject the pod), warn (admit it with a warning) or off.
guard: deny

# Whether the controller runs: auto or never. It creates the ServiceAccounts, Services and PodDisruptionBudgets for
# dkron pods. With never, its permissions are omitted too, and you must apply the output of
# `dkron-ha manifests --for-namespace NAME` in each opted-in namespace. You also need an alert rule of your own
# for a cluster whose servers are all gone; see docs/monitoring.md.
controller: auto

# The number of webhook replicas. With 2, one serves requests while the other is replaced. With 1, the chart creates no
# PodDisruptionBudget.
replicas: 2
# The priority class of the webhook's pods, such as system-cluster-critical.
priorityClassName: ""
# The resources of the webhook's container. There is no CPU limit, because throttling would slow down `kubectl apply`.
resources:
  requests:
    cpu: 50m
    memory: 32Mi
  limits:
    memory: 256Mi
nodeSelector: {}
tolerations: []
podAnnotations: {}

# A NetworkPolicy for the webhook's pods.
networkPolicy:
  enabled: true
  # The ports on which the webhook may connect to the Kubernetes API server.
  apiServerPorts: [443, 6443, 8443, 16443]

monitoring:
  # Create PodMonitors for the webhook and the dkron servers. Needs the Prometheus Operator.
  podMonitors: false
  # Create a PrometheusRule with alerts. Needs the Prometheus Operator.
  rules: false
  # Extra labels by which your Prometheus selects the PodMonitors and the rule, such as release: kube-prometheus-stack.
  labels: {}
  # Create a Grafana dashboard, as a ConfigMap with the label grafana_dashboard.
  dashboard: false

# Extra flags for `dkron-ha serve`, without the leading dashes. You can set the ports (webhook-port, admin-port,
# wrapper-port, label-port) and the default values of the dkron-ha.io/ pod annotations. For example, grace: 600 sets the
# default of dkron-ha.io/grace. For the full list, see docs/reference.md.
settings: {}
