# A typical plain dkron cluster of three servers and two agents, with nothing specific to dkron-ha.
apiVersion: v1
kind: Service
metadata:
  name: dkron
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dkron, role: server}
  ports:
  - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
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
        - --bootstrap-expect=3
        - --data-dir=/data
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /v1/leader, port: http}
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
