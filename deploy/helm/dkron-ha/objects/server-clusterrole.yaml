# The permissions of a dkron server's sidecar. They are granted per namespace by a RoleBinding. The
# ValidatingAdmissionPolicy dkron-ha-server restricts what `patch` may change on a pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dkron-ha-server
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
  - patch
# The sidecar sets its label through this subresource, which the mutating webhooks of a platform leave alone. They would
# add their own labels to a patch of the pod, and the policy would refuse those.
- apiGroups:
  - ""
  resources:
  - pods/status
  verbs:
  - patch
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
# The leader's sidecar records when the scheduler last ran, and which runs were missed. It creates both objects with
# server-side apply, for which resourceNames also restricts `create`.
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
# The leader's sidecar checks that the leader Service points to its pod.
- apiGroups:
  - discovery.k8s.io
  resources:
  - endpointslices
  verbs:
  - list
