# Two dkron agents that run the test jobs. They join the servers by DNS name, which also works without injection and
# with the fake dkron.
apiVersion: apps/v1
kind: Deployment
metadata: {name: dkron-agent}
spec:
  replicas: 2
  selector:
    matchLabels: {app: dkron-agent}
  template:
    metadata:
      labels: {app: dkron-agent}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args:
        - agent
        - --tag=worker=cron
        - --retry-join=dkron-0.dkron
        - --retry-join=dkron-1.dkron
        - --retry-join=dkron-2.dkron
