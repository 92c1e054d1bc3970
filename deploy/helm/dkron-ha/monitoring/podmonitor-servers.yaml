# Scrapes the wrapper (first endpoint) and the sidecar (second endpoint) of every dkron server.
#
# Injected containers declare no ports, so relabeling builds the scrape address from the pod's IPv4 or IPv6 address.
# Prometheus discovers targets per container. To get exactly one target per pod and endpoint, both endpoints keep only
# the target that was discovered for the sidecar's container.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: dkron-ha-servers
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  namespaceSelector:
    any: true
  selector:
    matchExpressions:
    - {key: dkron-ha.io/server-of, operator: Exists}
  podMetricsEndpoints:
  - relabelings:
    - {action: keep, sourceLabels: [__meta_kubernetes_pod_container_name], regex: dkron-ha-label-updater}
    - {sourceLabels: [__meta_kubernetes_pod_ip], targetLabel: __address__, replacement: "$1:8947"}
    - {sourceLabels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", targetLabel: __address__, replacement: "[$1]:8947"}
    - {sourceLabels: [__meta_kubernetes_pod_label_dkron_ha_io_server_of], targetLabel: dkron_cluster}
    - {targetLabel: job, replacement: dkron-ha-wrapper}
  - relabelings:
    - {action: keep, sourceLabels: [__meta_kubernetes_pod_container_name], regex: dkron-ha-label-updater}
    - {sourceLabels: [__meta_kubernetes_pod_ip], targetLabel: __address__, replacement: "$1:8948"}
    - {sourceLabels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", targetLabel: __address__, replacement: "[$1]:8948"}
    - {sourceLabels: [__meta_kubernetes_pod_label_dkron_ha_io_server_of], targetLabel: dkron_cluster}
    # If dkron's API is closed, the series for each job are only served to a client that knows the pod's UID.
    - {sourceLabels: [__meta_kubernetes_pod_uid], targetLabel: __param_pod_uid}
    - {targetLabel: job, replacement: dkron-ha-label-updater}
