# Access to the Secret that holds the job backup. This is separate from the ClusterRole dkron-ha-server, because that
# one is also granted to ServiceAccounts whose token a dkron job can read.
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
