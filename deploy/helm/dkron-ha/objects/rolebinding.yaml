apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dkron-ha
subjects:
- kind: ServiceAccount
  name: dkron-ha
  namespace: dkron-ha
