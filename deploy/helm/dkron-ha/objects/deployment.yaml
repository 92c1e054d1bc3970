# The webhook and the controller. A rolling update adds a new replica before it removes an old one.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/component: webhook
    app.kubernetes.io/part-of: dkron-ha
    app.kubernetes.io/version: "0.10.0"
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: dkron-ha
      app.kubernetes.io/component: webhook
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: dkron-ha
        app.kubernetes.io/component: webhook
        app.kubernetes.io/part-of: dkron-ha
        app.kubernetes.io/version: "0.10.0"
    spec:
      serviceAccountName: dkron-ha
      automountServiceAccountToken: true
      # Disable service links. The variables that Kubernetes adds for each Service, such as DKRON_HA_ADMIN_PORT=tcp://…,
      # could collide with the environment variables that set dkron-ha's flags.
      enableServiceLinks: false
      # The grace period must cover the whole shutdown. After SIGTERM, a replica keeps serving for 12 s, leaves the API
      # servers' existing connections open until 92 s after the signal, and then allows 10 s for requests in flight.
      terminationGracePeriodSeconds: 110
      # No runAsUser: the pod runs as the image's user, 65532, or as a user that the platform assigns.
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      # Spread the replicas across nodes and zones where possible.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: dkron-ha
            app.kubernetes.io/component: webhook
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels:
            app.kubernetes.io/name: dkron-ha
            app.kubernetes.io/component: webhook
      containers:
      - name: dkron-ha
        image: dkron-ha:0.10.0
        imagePullPolicy: IfNotPresent
        command:
        - /usr/local/bin/dkron-ha
        args:
        - serve
        env:
        # By default the allocator keeps freed memory for a second, which adds 8 MiB while a replica lists a large cluster.
        - name: MIMALLOC_PURGE_DELAY
          value: "10"
        ports:
        - name: webhook
          containerPort: 8443
          protocol: TCP
        - name: admin
          containerPort: 9090
          protocol: TCP
        livenessProbe:
          httpGet:
            path: /healthz
            port: admin
          periodSeconds: 10
          timeoutSeconds: 2
          failureThreshold: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: admin
          periodSeconds: 2
          timeoutSeconds: 2
          failureThreshold: 2
        resources:
          requests:
            cpu: 50m
            memory: 32Mi
          limits:
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
