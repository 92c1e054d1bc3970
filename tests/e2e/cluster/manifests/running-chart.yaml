# A plain cluster in the style of a custom Helm chart. The StatefulSet's Service is not headless, so the servers have no
# DNS names. dkron's settings are in a configuration file, and a preStop hook runs `dkron leave`.
apiVersion: v1
kind: Service
metadata: {name: dkron}
spec:
  selector: {app.kubernetes.io/name: dkron, app.kubernetes.io/component: server}
  ports:
  - {name: http, port: 80, targetPort: http}
---
apiVersion: v1
kind: Service
metadata: {name: dkron-gossip}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: dkron, app.kubernetes.io/component: server}
  ports:
  - {name: serf, port: 8946}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: dkron}
data:
  dkron.yaml: |
    server: true
    bootstrap-expect: 3
    data-dir: /var/lib/dkron
    log-level: info
    retry-join:
      - dkron-gossip
    retry-interval: 1s
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
  labels: {app.kubernetes.io/name: dkron, helm.sh/chart: dkron-0.3.1}
spec:
  serviceName: dkron
  replicas: 3
  selector:
    matchLabels: {app.kubernetes.io/name: dkron, app.kubernetes.io/component: server}
  template:
    metadata:
      labels: {app.kubernetes.io/name: dkron, app.kubernetes.io/component: server}
    spec:
      securityContext: {fsGroup: 1000}
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        command: [/usr/local/bin/dkron]
        args: [agent, --server, --config=/etc/dkron/dkron.yaml]
        lifecycle:
          preStop:
            exec:
              command: [/usr/local/bin/dkron, leave]
        ports:
        - {name: http, containerPort: 8080}
        - {name: serf, containerPort: 8946}
        livenessProbe:
          httpGet: {path: /health, port: http}
          initialDelaySeconds: 30
        volumeMounts:
        - {name: config, mountPath: /etc/dkron}
        - {name: data, mountPath: /var/lib/dkron}
      volumes:
      - name: config
        configMap: {name: dkron}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
