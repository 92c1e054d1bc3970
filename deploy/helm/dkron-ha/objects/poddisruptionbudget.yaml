apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  minAvailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: dkron-ha
      app.kubernetes.io/component: webhook
  unhealthyPodEvictionPolicy: AlwaysAllow
