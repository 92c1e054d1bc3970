# Outside its own namespace, the controller may only create the empty Secret dkron-ha-jobs, of type dkron-ha.io/jobs,
# for the job backup. In its own namespace, the webhook may only create the Secret of its built-in CA. This needs an
# admission policy, because RBAC cannot restrict create by name or type.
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
  - name: dkron-ha.io/own-account
    expression: request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith(':dkron-ha')
  variables:
  # Whether this is the ServiceAccount dkron-ha of the installation, in whichever namespace that is. It may read its
  # webhook configuration, which a tenant's account of that name may not, and may not delete it, which an installer's may.
  # A check that RBAC denies goes on to the platform's authorization webhook, which can be slow. So each validation uses
  # this variable last, and it is only evaluated for a request that would otherwise be refused.
  - name: isDkronHa
    expression: >-
      authorizer.group('admissionregistration.k8s.io').resource('mutatingwebhookconfigurations').name('dkron-ha').check('get').allowed() &&
      !authorizer.group('admissionregistration.k8s.io').resource('mutatingwebhookconfigurations').name('dkron-ha').check('delete').allowed()
  - name: inOwnNamespace
    expression: request.userInfo.username == 'system:serviceaccount:' + request.namespace + ':dkron-ha'
  validations:
  - expression: >-
      variables.inOwnNamespace || (object.metadata.name == 'dkron-ha-jobs' && object.type == 'dkron-ha.io/jobs' && !has(object.data)) ||
      !variables.isDkronHa
    message: dkron-ha may only create an empty Secret named dkron-ha-jobs with the type dkron-ha.io/jobs
    reason: Forbidden
  - expression: >-
      !variables.inOwnNamespace || (object.metadata.name == 'dkron-ha-ca' && object.type == 'Opaque') || !variables.isDkronHa
    message: in its own namespace, dkron-ha may only create the Secret dkron-ha-ca with the type Opaque
    reason: Forbidden
