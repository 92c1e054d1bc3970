# The token is not mounted by default. The webhook's Deployment asks for it explicitly, so another pod does not get one
# just by naming this ServiceAccount.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dkron-ha
  namespace: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
automountServiceAccountToken: false
