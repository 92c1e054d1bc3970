# Narrows which Secrets the controller may create: a role cannot. The type matters most. Into a Secret of the type of tokens Kubernetes would put
# the token of any account, and the role dkron-ha-jobs would read it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dkron-ha-jobs
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      resources:
      - secrets
      operations:
      - CREATE
      scope: Namespaced
  matchConditions:
  - name: dkron-ha.io/controller-away-from-home
    expression: >-
      request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith(':dkron-ha') &&
      request.userInfo.username != 'system:serviceaccount:' + request.namespace + ':dkron-ha'
  validations:
  - expression: object.metadata.name == 'dkron-ha-jobs' && object.type == 'dkron-ha.io/jobs' && !has(object.data)
    message: dkron-ha may create no Secret but an empty dkron-ha-jobs of the type dkron-ha.io/jobs
    reason: Forbidden
