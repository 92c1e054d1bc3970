apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  ca:
    secretName: dkron-ha-cert-manager-ca
