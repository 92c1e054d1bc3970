# One server, and an agent whose join setting the webhook cannot see. The ServiceAccounts `default` and `own` each have
# a role and a pull secret. The scenarios put other fields of the pods in place of hostPID.
apiVersion: v1
kind: ServiceAccount
metadata: {name: default}
imagePullSecrets: [{name: registry}]
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: own}
imagePullSecrets: [{name: own-registry}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: jobs}
rules:
- {apiGroups: [batch], resources: [jobs], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: jobs}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: jobs}
subjects:
- {kind: ServiceAccount, name: default, namespace: billing}
- {kind: ServiceAccount, name: own, namespace: billing}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {DKRON_RETRY_JOIN: dkron-0.dkron}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      hostPID: false
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --server, --bootstrap-expect=1, --data-dir=/data]
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, emptyDir: {}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dkron-agent}
spec:
  selector:
    matchLabels: {app: dkron-agent}
  template:
    metadata:
      labels: {app: dkron-agent}
    spec:
      hostPID: false
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent]
        envFrom: [{configMapRef: {name: settings}}]
