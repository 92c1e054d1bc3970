# Lets a dkron agent find the servers with dkron's own Kubernetes discovery. It is granted per namespace by a
# RoleBinding.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dkron-ha-agent
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
rules:
- apiGroups:
  - ""
  resources:
  - pods
  verbs:
  - list
