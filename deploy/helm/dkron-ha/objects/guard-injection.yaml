# Applies the policy dkron-ha-guard, which rejects dkron server pods that lack the wrapper, to pods in opted-in
# namespaces.
#
# paramRef points to the webhook's ServiceAccount, and requests are allowed if that does not exist. So a guard that is
# left behind after uninstalling dkron-ha blocks nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dkron-ha-guard-injection
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  policyName: dkron-ha-guard
  paramRef:
    name: dkron-ha
    namespace: dkron-ha
    parameterNotFoundAction: Allow
  matchResources:
    matchPolicy: Equivalent
    namespaceSelector:
      matchExpressions:
      - key: dkron-ha.io/injection
        operator: In
        values:
        - enabled
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values:
        - kube-system
        - kube-public
        - kube-node-lease
        - dkron-ha
    objectSelector:
      matchExpressions:
      - key: dkron-ha.io/inject
        operator: NotIn
        values:
        - "false"
  validationActions:
  - Deny
