# The role dkron-ha-server without `patch` on pods. The controller binds it instead of that role to a ServiceAccount that
# its owner has already allowed to patch pods, so that the admission policy dkron-ha-server leaves those patches alone.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dkron-ha-server-no-patch
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
rules:
- apiGroups:
  - ""
  resources:
  - pods
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - get
  - list
  - watch
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - dkron-ha-scheduler
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - ""
  resources:
  - configmaps
  resourceNames:
  - dkron-ha-missed-runs
  verbs:
  - get
  - create
  - patch
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  verbs:
  - list
