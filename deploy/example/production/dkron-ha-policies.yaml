# The output of: dkron-ha manifests --for-namespace billing --network-policies ingress
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-ha-ingress
  namespace: billing
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  podSelector:
    matchLabels:
      dkron-ha.io/injected: "true"
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector:
        matchLabels:
          dkron-ha.io/injected: "true"
    ports:
    - protocol: TCP
      port: 6868
    - protocol: TCP
      port: 8946
    - protocol: UDP
      port: 8946
  - from:
    - podSelector:
        matchExpressions:
        - key: dkron-ha.io/server-of
          operator: Exists
    ports:
    - protocol: TCP
      port: 8947
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dkron-ha-server-ingress
  namespace: billing
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  podSelector:
    matchExpressions:
    - key: dkron-ha.io/server-of
      operator: Exists
  policyTypes:
  - Ingress
  ingress:
  - from:
    - podSelector:
        matchLabels:
          dkron-ha.io/injected: "true"
    ports:
    - protocol: TCP
      port: 8080
    - protocol: TCP
      port: 8947
