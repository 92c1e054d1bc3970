# Dkron Pro, configured as its documentation describes, with nothing specific to dkron-ha.
apiVersion: v1
kind: Secret
metadata:
  name: dkron
stringData: {password: a-secret-of-ops}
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
        image: registry.gitlab.com/distribworks/dkron-pro:4.2.1
        args: [agent, --server, --username=ops, --password=$(PASSWORD), --data-dir=/data]
        env:
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: dkron, key: password}
        readinessProbe:
          httpGet: {path: /health, port: 8080, scheme: HTTPS}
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
        image: registry.gitlab.com/distribworks/dkron-pro:4.2.1
        args: [agent, --username=ops, --password=$(PASSWORD)]
        env:
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: dkron, key: password}
