# A plain cluster that works without dkron-ha: three servers that join each other by their DNS names.
apiVersion: v1
kind: Service
metadata: {name: dkron}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dkron}
  ports:
  - {name: http, port: 8080}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  podManagementPolicy: OrderedReady
  replicas: 3
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args:
        - agent
        - --server
        - --bootstrap-expect=3
        - --data-dir=/data
        - --retry-join=dkron-0.dkron
        - --retry-join=dkron-1.dkron
        - --retry-join=dkron-2.dkron
        - --retry-interval=1s
        ports:
        - {name: http, containerPort: 8080}
