# The built-in example of `dkron-ha demo`: an ordinary dkron deployment with no dkron-ha settings.
apiVersion: v1
kind: Service
metadata:
  name: dkron
  namespace: billing
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dkron, role: server}
  ports:
  - {name: http, port: 8080}
  - {name: serf, port: 8946}
  - {name: rpc, port: 6868}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
  namespace: billing
spec:
  serviceName: dkron
  replicas: 3
  selector:
    matchLabels: {app: dkron, role: server}
  template:
    metadata:
      labels: {app: dkron, role: server}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args:
        - agent
        - --server
        - --bootstrap-expect=2
        - --data-dir=/data
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /v1/leader, port: http}
        lifecycle:
          preStop:
            exec:
              command: [./dkron, leave]
        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dkron-agent
  namespace: billing
spec:
  replicas: 2
  selector:
    matchLabels: {app: dkron, role: agent}
  template:
    metadata:
      labels: {app: dkron, role: agent}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --tag=worker=cron]
---
apiVersion: v1
kind: Pod
metadata:
  name: reports
  namespace: billing
spec:
  containers:
  - name: dkron
    image: dkron/dkron:4.2.1
    args: [agent, --server, --bootstrap-expect=1]
