# Ingress: only the webhook and admin ports are open. They are open to any source, because a pod selector cannot
# identify API servers, kubelets or metrics collectors.
#
# Egress: only the usual API server ports and DNS are open. They are open to any destination, because the addresses
# differ between clusters.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dkron-ha
      app.kubernetes.io/component: webhook
  policyTypes:
  - Ingress
  - Egress
  ingress:
  - ports:
    - protocol: TCP
      port: webhook
    - protocol: TCP
      port: admin
  egress:
  - ports:
    - protocol: TCP
      port: 443
    - protocol: TCP
      port: 6443
    - protocol: TCP
      port: 8443
    - protocol: TCP
      port: 16443
  - ports:
    - protocol: UDP
      port: 53
    - protocol: TCP
      port: 53
