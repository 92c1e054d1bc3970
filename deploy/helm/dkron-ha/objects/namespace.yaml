# The webhook's pods meet the strictest Pod Security Standard, so the namespace enforces it.
apiVersion: v1
kind: Namespace
metadata:
  name: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
    pod-security.kubernetes.io/enforce: restricted
