apiVersion: v1
kind: Namespace
metadata:
  name: billing
  labels:
    dkron-ha.io/injection: enabled
    pod-security.kubernetes.io/enforce: restricted
