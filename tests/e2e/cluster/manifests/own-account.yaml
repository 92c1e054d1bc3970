# Three servers and an agent in the shape of the official chart. They share a ServiceAccount, and mount its token
# because they find each other through the API server. The servers also mount the ledger, as in nodes.yaml.
apiVersion: v1
kind: ServiceAccount
metadata: {name: scheduler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: scheduler}
rules:
- {apiGroups: [""], resources: [pods], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: scheduler}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: scheduler}
subjects:
- {kind: ServiceAccount, name: scheduler, namespace: billing}
---
apiVersion: v1
kind: Service
metadata: {name: scheduler}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {release: scheduler, component: server}
  ports:
  - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: scheduler
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels: {release: scheduler, component: server}
  template:
    metadata:
      labels: {release: scheduler, component: server}
    spec:
      serviceAccountName: scheduler
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        command: [/usr/local/bin/dkron]
        args:
        - agent
        - --server
        - --bootstrap-expect=2
        - --data-dir=/data
        - --retry-join="provider=k8s label_selector=""release=scheduler"" namespace=""billing"""
        readinessProbe:
          httpGet: {path: /v1/leader, port: 8080}
          periodSeconds: 3
        volumeMounts:
        - {name: ledger, mountPath: /ledger}
        - {name: data, mountPath: /data}
      volumes:
      - {name: ledger, hostPath: {path: /run/tier/ledgers/billing, type: DirectoryOrCreate}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: dkron-agent}
spec:
  replicas: 1
  selector:
    matchLabels: {release: scheduler, component: agent}
  template:
    metadata:
      labels: {release: scheduler, component: agent}
    spec:
      serviceAccountName: scheduler
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        command: [/usr/local/bin/dkron]
        args:
        - agent
        - --retry-join="provider=k8s label_selector=""release=scheduler"" namespace=""billing"""
