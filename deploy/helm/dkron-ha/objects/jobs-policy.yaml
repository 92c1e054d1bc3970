# Outside its own namespace, the controller may only create the empty Secret dkron-ha-jobs, of type dkron-ha.io/jobs,
# for the job backup. This needs an admission policy, because RBAC cannot restrict create by name or type.
#
# Restricting the type prevents token theft. If the Secret had the type kubernetes.io/service-account-token, Kubernetes
# would fill it with the token of any ServiceAccount that it names, and the ClusterRole dkron-ha-jobs would then allow
# reading that token.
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
    message: dkron-ha may only create an empty Secret named dkron-ha-jobs with the type dkron-ha.io/jobs
    reason: Forbidden
