# Anyone who can reach dkron can run commands in its pods. These policies deny all ingress to the namespace, except
# from dkron's own pods and from the clients below. Egress stays open. They select no label of dkron-ha, so they keep
# working if you opt out or uninstall it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: default-deny
spec:
  podSelector: {}
  policyTypes: [Ingress]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-members
spec:
  podSelector:
    matchExpressions:
    - {key: app, operator: In, values: [dkron, dkron-agent]}
  policyTypes: [Ingress]
  ingress:
  - from: # Raft, gRPC and gossip
    - podSelector:
        matchExpressions:
        - {key: app, operator: In, values: [dkron, dkron-agent]}
    ports: [{protocol: TCP, port: 6868}, {protocol: TCP, port: 8946}, {protocol: UDP, port: 8946}]
  - from: # The servers ask the wrappers about runs.
    - podSelector:
        matchLabels: {app: dkron}
    ports: [{protocol: TCP, port: 8947}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-servers
spec:
  podSelector:
    matchLabels: {app: dkron}
  policyTypes: [Ingress]
  ingress:
  - from: # The wrappers ask the servers about the cluster.
    - podSelector:
        matchExpressions:
        - {key: app, operator: In, values: [dkron, dkron-agent]}
    ports: [{protocol: TCP, port: 8080}, {protocol: TCP, port: 8947}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-clients
spec:
  podSelector:
    matchLabels: {app: dkron}
  ingress:
  - from: # Your applications
    - podSelector:
        matchLabels: {dkron-client: "true"}
    ports: [{port: 8080}]
  - from: # The Kubernetes API servers, for the commands status, check and jobs
    - ipBlock: {cidr: 192.0.2.0/28} # Replace this with their addresses.
    ports: [{port: 8080}, {port: 8947}, {port: 8948}]
  - from: # Prometheus
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
    ports: [{port: 8947}, {port: 8948}]
