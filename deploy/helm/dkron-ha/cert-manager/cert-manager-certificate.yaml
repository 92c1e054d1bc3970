# The serving certificate. It is valid for the usual 90 days and renewed after 60, which leaves 30 days to notice a
# failed renewal.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  secretName: dkron-ha-tls
  dnsNames:
  - dkron-ha.dkron-ha.svc
  usages:
  - digital signature
  - server auth
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  issuerRef:
    name: dkron-ha
    kind: Issuer
    group: cert-manager.io
