# A pod in which injection replaces the command, a probe and a hook.
apiVersion: v1
kind: Pod
metadata:
  name: scheduler
spec:
  containers:
    - name: dkron
      image: dkron/dkron:4.1.2
      command: [dkron, agent, --server, --bootstrap-expect=1]
      livenessProbe:
        httpGet: {path: /health, port: 8080}
      lifecycle:
        preStop:
          exec: {command: [dkron, leave]}
