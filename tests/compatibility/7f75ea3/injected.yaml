apiVersion: v1
kind: Service
metadata:
  name: dkron
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: dkron
  ports:
  - name: http
    port: 8080
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dkron
  labels:
    dkron-ha.io/injected: "true"
  annotations:
    dkron-ha.io/status: "{\"version\":\"0.1.0\",\"container\":\"dkron\",\"added\":[\"podManagementPolicy\",\"terminationGracePeriodSeconds\",\"labels/dkron-ha.io/injected\",\"labels/dkron-ha.io/injected\",\"labels/dkron-ha.io/cluster\",\"labels/dkron-ha.io/server-of\",\"annotations/dkron-ha.io/grace\",\"annotations/dkron-ha.io/initial-cluster-size\",\"annotations/dkron-ha.io/ordinals-start\",\"annotations/stamp.dkron-ha.io/defaults\",\"serviceAccountName\",\"automountServiceAccountToken\"],\"was\":{}}"
spec:
  serviceName: dkron
  replicas: 3
  selector:
    matchLabels:
      app: dkron
  template:
    metadata:
      labels:
        app: dkron
        dkron-ha.io/injected: "true"
        dkron-ha.io/cluster: dkron
        dkron-ha.io/server-of: dkron
      annotations:
        dkron-ha.io/grace: "300"
        dkron-ha.io/initial-cluster-size: "3"
        dkron-ha.io/ordinals-start: "0"
        stamp.dkron-ha.io/defaults: "2"
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.1.2
        args:
        - agent
        - --server
        - --bootstrap-expect=3
        - --data-dir=/data
        ports:
        - name: http
          containerPort: 8080
        volumeMounts:
        - name: data
          mountPath: /data
      terminationGracePeriodSeconds: 300
      serviceAccountName: dkron-ha-server
      automountServiceAccountToken: false
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 1Gi
  podManagementPolicy: Parallel
