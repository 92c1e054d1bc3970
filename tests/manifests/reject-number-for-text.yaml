# A variable's value without quotes; a number in quotes; a label and an argument without.
# Edge: no API server takes it.
# Expect: DKHA-012.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  replicas: 3
  selector: {matchLabels: {app: dkron}}
  template:
    metadata: {labels: {app: dkron}}
    spec:
      containers:
        - name: dkron
          image: dkron/dkron:4.1.2
          args: [agent, --server]
          env:
            - {name: INITIAL_CLUSTER_SIZE, value: 3}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  replicas: "3"
  selector: {matchLabels: {app: dkron}}
  template:
    metadata: {labels: {app: dkron}}
    spec:
      containers:
        - name: dkron
          image: dkron/dkron:4.1.2
          args: [agent, --server]
          env:
            - {name: INITIAL_CLUSTER_SIZE, value: "3"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron, labels: {critical: yes}}
spec:
  serviceName: dkron
  replicas: 3
  selector: {matchLabels: {app: dkron}}
  template:
    metadata: {labels: {app: dkron}}
    spec:
      containers:
        - name: dkron
          image: dkron/dkron:4.1.2
          args: [agent, --server]
          env:
            - {name: INITIAL_CLUSTER_SIZE, value: "3"}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  replicas: 3
  selector: {matchLabels: {app: dkron}}
  template:
    metadata: {labels: {app: dkron}}
    spec:
      containers:
        - name: dkron
          image: dkron/dkron:4.1.2
          args: [agent, --server, --bootstrap-expect, 3]
          env:
            - {name: INITIAL_CLUSTER_SIZE, value: "3"}
