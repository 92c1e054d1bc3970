# The PersistentVolumeClaims of three bare pods, which have no StatefulSet to create them.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: dkron-0}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: dkron-1}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: dkron-2}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 1Gi}
