# The copy of jobs. Apart from the servers' role, which accounts have too whose token jobs can read.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dkron-ha-jobs
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
rules:
- apiGroups:
  - ""
  resources:
  - secrets
  resourceNames:
  - dkron-ha-jobs
  verbs:
  - get
  - update
