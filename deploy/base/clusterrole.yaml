# The cluster-wide permissions of the webhook and the controller. docs/permissions.md explains each of them.
# The admission policies dkron-ha-controller, dkron-ha-deletions and dkron-ha-jobs restrict the writes. Never install
# this role without them.
#
# The first five rules are for the webhook. It watches StatefulSets to find dkron clusters, and reads its webhook
# configuration to check that the API server trusts its certificate. With the built-in CA, it also patches caBundle
# there. It keeps a token of the sidecars' ServiceAccount in their Secret. All other rules are for the controller.
#
# Keep the first five rules in place: `dkron-ha manifests`, the chart and the cert-manager overlay refer to them by
# position.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
rules:
- apiGroups:
  - apps
  resources:
  - statefulsets
  verbs:
  - list
  - watch
- apiGroups:
  - admissionregistration.k8s.io
  resources:
  - mutatingwebhookconfigurations
  resourceNames:
  - dkron-ha
  verbs:
  - get
  - list
  - watch
  - patch
- apiGroups:
  - ""
  resources:
  - serviceaccounts
  resourceNames:
  - dkron-ha-server
  verbs:
  - list
  - watch
- apiGroups:
  - ""
  resources:
  - serviceaccounts/token
  resourceNames:
  - dkron-ha-server
  verbs:
  - create
- apiGroups:
  - ""
  resources:
  - secrets
  resourceNames:
  - dkron-ha-token
  verbs:
  - list
  - watch
  - patch
- apiGroups:
  - ""
  resources:
  - namespaces
  - pods
  verbs:
  - list
  - watch
- apiGroups:
  - ""
  resources:
  - pods
  verbs:
  - delete
- apiGroups:
  - apps
  resources:
  - statefulsets/status
  verbs:
  - patch
- apiGroups:
  - ""
  resources:
  - serviceaccounts
  - services
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - policy
  resources:
  - poddisruptionbudgets
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - rbac.authorization.k8s.io
  resources:
  - rolebindings
  verbs:
  - list
  - watch
  - create
  - patch
  - delete
- apiGroups:
  - rbac.authorization.k8s.io
  resources:
  - clusterroles
  resourceNames:
  - dkron-ha-server
  - dkron-ha-agent
  - dkron-ha-jobs
  verbs:
  - bind
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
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
  - dkron-ha-token
  verbs:
  - delete
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  resourceNames:
  - dkron-ha-scheduler
  verbs:
  - list
  - patch
