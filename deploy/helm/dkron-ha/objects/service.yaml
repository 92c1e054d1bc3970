apiVersion: v1
kind: Service
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/component: webhook
  ports:
  - name: webhook
    port: 443
    targetPort: webhook
    protocol: TCP
