# Restricts the Secrets and the tokens of the webhook and the controller. Outside their own namespace, they may only
# create two empty Secrets: dkron-ha-jobs for the job backup, and dkron-ha-token for the sidecars' token. In their own,
# they may only create the Secret of the built-in CA. This needs an admission policy, because RBAC cannot restrict create
# by name or type.
#
# Restricting the type prevents token theft. If a Secret had the type kubernetes.io/service-account-token, Kubernetes
# would fill it with the token of any ServiceAccount that it names, and dkron-ha's roles would allow reading that token.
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
    - apiGroups:
      - ""
      apiVersions:
      - v1
      resources:
      - secrets
      resourceNames:
      - dkron-ha-token
      operations:
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - ""
      apiVersions:
      - v1
      resources:
      - serviceaccounts/token
      resourceNames:
      - dkron-ha-server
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
  - name: isToken
    expression: request.resource.resource == 'serviceaccounts'
  - name: createsSecret
    expression: "!variables.isToken && request.operation == 'CREATE'"
  validations:
  - expression: >-
      !variables.createsSecret || variables.inOwnNamespace || (!has(object.data) && (object.metadata.name + ' ' + object.type) in
      ['dkron-ha-jobs dkron-ha.io/jobs', 'dkron-ha-token dkron-ha.io/token']) || !variables.isDkronHa
    message: dkron-ha may only create an empty Secret named dkron-ha-jobs with the type dkron-ha.io/jobs, or dkron-ha-token with the type dkron-ha.io/token
    reason: Forbidden
  - expression: >-
      !variables.createsSecret || !variables.inOwnNamespace || (object.metadata.name == 'dkron-ha-ca' && object.type == 'Opaque') || !variables.isDkronHa
    message: in its own namespace, dkron-ha may only create the Secret dkron-ha-ca with the type Opaque
    reason: Forbidden
  - expression: >-
      request.operation != 'UPDATE' || oldObject.type == 'dkron-ha.io/token' || !variables.isDkronHa
    message: dkron-ha may only change the Secret dkron-ha-token if it has the type dkron-ha.io/token
    reason: Forbidden
  - expression: >-
      !variables.isToken || (object.spec.?boundObjectRef.?kind.orValue('') == 'Secret' &&
      object.spec.?boundObjectRef.?name.orValue('') == 'dkron-ha-token' && object.spec.expirationSeconds <= 604800) || !variables.isDkronHa
    message: dkron-ha may only request a token that is bound to the Secret dkron-ha-token, for at most seven days
    reason: Forbidden
