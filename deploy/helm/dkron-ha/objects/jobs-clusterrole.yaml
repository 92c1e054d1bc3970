# Grants the sidecars access to the Secret that holds the job backup. This rule is not part of the ClusterRole
# dkron-ha-server, because pods of earlier releases have that role on an account whose token their jobs can read.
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
