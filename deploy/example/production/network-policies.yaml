# Anyone who can reach dkron can run commands in its pods. These policies deny all ingress to the namespace, except
# from the clients below. dkron-ha-policies.yaml allows the traffic between dkron's own pods. Egress stays open.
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
