# An image of the user's own, called dkron, with arguments for dkron.
# Edge: what its entry point does before dkron starts cannot be seen.
# Expect: size 3, DKHA-120.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: chores, namespace: home}
spec:
  serviceName: chores
  replicas: 3
  selector: {matchLabels: {app: chores}}
  template:
    metadata: {labels: {app: chores}}
    spec:
      containers:
        - name: dkron
          image: registry.example.net/home/dkron:2026.1
          args: [agent, --server]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: errands, namespace: home}
spec:
  serviceName: errands
  replicas: 3
  selector: {matchLabels: {app: errands}}
  template:
    metadata: {labels: {app: errands}}
    spec:
      containers:
        - name: dkron
          image: home/dkron:latest
          args: [agent, --server]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: backups, namespace: home}
spec:
  serviceName: backups
  replicas: 3
  selector: {matchLabels: {app: backups}}
  template:
    metadata: {labels: {app: backups}}
    spec:
      containers:
        - name: dkron
          image: registry.example.net:5000/dkron
          args: [agent, --server]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: reports, namespace: home}
spec:
  serviceName: reports
  replicas: 3
  selector: {matchLabels: {app: reports}}
  template:
    metadata: {labels: {app: reports}}
    spec:
      containers:
        - name: dkron
          image: registry.example.net/team/dkron:4.1.2-tools
          args: [agent, --server]
