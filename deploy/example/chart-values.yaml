# Values for dkron's official Helm chart, version 2.0.3. docs/production.md explains them.
image:
  tag: 4.2.1 # The chart's default is 3.2.1.

replicaCount: 2 # The number of agents. The chart ignores agent.replicaCount.

server:
  replicaCount: 3
  podAnnotations:
    dkron-ha.io/catch-up: 30m # Starts missed runs up to 30 minutes late. Jobs must tolerate a repeated run.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 1Gi}
  persistence:
    size: 10Gi
  podSecurityContext: &pod-security
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    seccompProfile: {type: RuntimeDefault}
  securityContext: &container-security
    allowPrivilegeEscalation: false
    capabilities: {drop: [ALL]}

agent:
  podAnnotations:
    dkron-ha.io/grace: "630" # The longest job, here ten minutes, plus 30 s.
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 512Mi}
  podSecurityContext: *pod-security
  securityContext: *container-security
