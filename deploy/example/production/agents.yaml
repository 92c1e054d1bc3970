# Two agents, which run the jobs that have the tags {"worker": "cron:1"}.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: dkron-agent
spec:
  replicas: 2
  minReadySeconds: 10 # Stops the rollout if new agents crash soon after they start.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app: dkron-agent}
  template:
    metadata:
      labels: {app: dkron-agent}
    spec:
      terminationGracePeriodSeconds: 630 # The longest job, here ten minutes, plus 30 s.
      automountServiceAccountToken: false
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app: dkron-agent}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --tag=worker=cron, --retry-join=dkron]
        env:
        - name: DKRON_ENCRYPT
          valueFrom:
            secretKeyRef: {name: dkron-gossip, key: key}
        resources:
          requests: {cpu: 100m, memory: 512Mi} # Jobs run in this container, so add what they need.
          limits: {memory: 512Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: tmp, emptyDir: {}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dkron-agent
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: dkron-agent}
