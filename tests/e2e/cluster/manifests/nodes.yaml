# Three servers with nothing specific to dkron-ha. They mount the ledger, a directory on the host in which jobs record
# their runs.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: dkron}
spec:
  serviceName: dkron
  replicas: 3
  selector:
    matchLabels: {app: dkron}
  template:
    metadata:
      labels: {app: dkron}
    spec:
      containers:
      - name: dkron
        image: dkron/dkron:4.2.1
        args: [agent, --server, --bootstrap-expect=3, --data-dir=/data]
        volumeMounts:
        - {name: ledger, mountPath: /ledger}
        - {name: data, mountPath: /data}
      volumes:
      - {name: ledger, hostPath: {path: /run/tier/ledgers/billing, type: DirectoryOrCreate}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 1Gi}
