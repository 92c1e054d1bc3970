# A ten-year CA that signs the serving certificate. The API server trusts this CA rather than the serving certificate. A
# renewed serving certificate is therefore trusted at once, even while some replicas still serve the old one.
#
# The CA keeps its key when it is renewed, so that the old and the new CA certificate verify the same serving
# certificates. This matters because cert-manager's CA injector replaces caBundle immediately, while the replicas see an
# updated Secret about a minute later.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dkron-ha-cert-manager-ca
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  isCA: true
  commonName: dkron-ha
  secretName: dkron-ha-cert-manager-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never
  issuerRef:
    name: dkron-ha-cert-manager-ca
    kind: Issuer
    group: cert-manager.io
