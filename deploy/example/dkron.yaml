# A plain dkron cluster of three servers, with nothing specific to dkron-ha. Apply it in an opted-in namespace.
apiVersion: v1
kind: Service
metadata:
  name: dkron
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: dkron}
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
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --server, --bootstrap-expect=3, --data-dir=/data]
        ports:
        - {name: http, containerPort: 8080}
        volumeMounts:
        - {name: data, mountPath: /data}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
