# Grants access to the Secret that holds the job backup. This rule is not part of the ClusterRole dkron-ha-server,
# because that role is also granted to ServiceAccounts whose token a dkron job can read, and jobs must not be able to
# read the backup.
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
