# The permissions in dkron-ha's own namespace: the Lease that elects the controller, and the Secret of the built-in CA.
# Each has a separate create rule, because RBAC cannot restrict create by name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
rules:
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - dkron-ha
  verbs:
  - get
  - update
- apiGroups:
  - ""
  resources:
  - secrets
  verbs:
  - create
- apiGroups:
  - ""
  resources:
  - secrets
  resourceNames:
  - dkron-ha-ca
  verbs:
  - get
  - update
  - delete
