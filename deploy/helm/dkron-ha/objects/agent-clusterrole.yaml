# Lets an agent run its own provider=k8s query. The controller grants it only to the ServiceAccount dkron-ha-agent,
# which a pod has to name.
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
