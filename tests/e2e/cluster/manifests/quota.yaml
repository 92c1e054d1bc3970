# A quota that requires every container to declare its resources, and a LimitRange that supplies the defaults.
apiVersion: v1
kind: ResourceQuota
metadata: {name: team}
spec:
  hard: {pods: "20", requests.cpu: "4", requests.memory: 4Gi, limits.cpu: "16", limits.memory: 16Gi}
---
apiVersion: v1
kind: LimitRange
metadata: {name: team}
spec:
  limits:
  - type: Container
    defaultRequest: {cpu: 50m, memory: 64Mi}
    default: {cpu: "1", memory: 512Mi}
    max: {cpu: "2", memory: 1Gi}
