# Three servers, which store and schedule the jobs. dkron-ha adds their headless Service and PodDisruptionBudget, and
# spreads them over nodes and zones.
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
      annotations:
        dkron-ha.io/catch-up: 30m # Starts missed runs up to 30 minutes late. Jobs must tolerate a repeated run.
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --server, --data-dir=/data]
        env:
        - name: DKRON_ENCRYPT
          valueFrom:
            secretKeyRef: {name: dkron-gossip, key: key}
        - {name: DKRON_RETRY_JOIN, value: dkron} # Lets the servers find each other if you opt out of dkron-ha.
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /v1/leader, port: http}
          periodSeconds: 2
        resources:
          requests: {cpu: 250m, memory: 1Gi}
          limits: {memory: 1Gi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp} # dkron talks to its plugins through sockets in /tmp.
      volumes:
      - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 10Gi}
---
# The address for clients: http://dkron-api.billing:8080
apiVersion: v1
kind: Service
metadata:
  name: dkron-api
spec:
  selector: {app: dkron}
  ports:
  - {name: http, port: 8080}
