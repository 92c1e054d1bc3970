# Restricts the controller to deleting the objects that it has created, and the dkron servers of a leader-last rollout.
# It applies to no other user.
#
# For every request that matches a policy's rules, from any user, the API server reads the request's namespace. If that
# namespace no longer exists, the read fails, so a pod that is left in it could never be deleted. With a namespace
# selector and the failurePolicy Ignore, the API server skips this policy instead.
#
# Ignore also admits a request for which an expression fails, so no expression here may be able to. They treat every field
# as optional, and limit the size of what they search, because an expression that costs too much fails too.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dkron-ha-deletions
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Exact
    namespaceSelector:
      matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: Exists
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - "*"
      resources:
      - pods
      - serviceaccounts
      - services
      operations:
      - DELETE
      scope: Namespaced
    - apiGroups:
      - ""
      apiVersions:
      - "*"
      resources:
      - secrets
      resourceNames:
      - dkron-ha-token
      operations:
      - DELETE
      scope: Namespaced
    - apiGroups:
      - policy
      apiVersions:
      - "*"
      resources:
      - poddisruptionbudgets
      operations:
      - DELETE
      scope: Namespaced
    - apiGroups:
      - rbac.authorization.k8s.io
      apiVersions:
      - "*"
      resources:
      - rolebindings
      operations:
      - DELETE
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
  - name: isPod
    expression: request.resource.resource == 'pods'
  - name: labels
    expression: oldObject.?metadata.?labels.orValue({})
  - name: owners
    expression: oldObject.?metadata.?ownerReferences.orValue([])
  - name: containers
    expression: oldObject.?spec.?containers.orValue([])
  - name: isInjectedServer
    expression: variables.labels[?'dkron-ha.io/injected'].orValue('') == 'true' && 'dkron-ha.io/server-of' in variables.labels
  # The first leader-last rollout of a StatefulSet replaces the pods that it had before it was injected. A policy cannot
  # read that StatefulSet, so it recognises such a pod by its dkron image or command.
  - name: awaitsInjection
    expression: >-
      namespaceObject.?metadata.?labels[?'dkron-ha.io/injection'].orValue('') == 'enabled' &&
      !('dkron-ha.io/injected' in variables.labels) && variables.labels[?'dkron-ha.io/inject'].orValue('') != 'false' &&
      variables.containers.size() <= 20 && variables.containers.exists(c,
      (c.?image.orValue('').size() <= 1024 && c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) ||
      [(c.?command.orValue([]) + c.?args.orValue([])).join(' ')].exists(line,
      line.size() <= 16384 && line.matches(r'(^|[\s/])dkron\s+agent(\s|$)')))
  validations:
  - expression: >-
      variables.isPod || variables.labels[?'app.kubernetes.io/managed-by'].orValue('') == 'dkron-ha-controller' || !variables.isDkronHa
    message: dkron-ha may only delete objects with the label app.kubernetes.io/managed-by=dkron-ha-controller
    reason: Forbidden
  - expression: >-
      variables.isPod ||
      !(request.namespace in ['kube-system', 'kube-public', 'kube-node-lease'] || request.userInfo.username.endsWith(':' + request.namespace + ':dkron-ha')) ||
      !variables.isDkronHa
    message: dkron-ha may not write to its own namespace or to those of Kubernetes
    reason: Forbidden
  - expression: >-
      !variables.isPod || (variables.owners.size() <= 20 &&
      variables.owners.exists(o, o.?kind.orValue('') == 'StatefulSet' && o.?controller.orValue(false)) &&
      (variables.isInjectedServer || variables.awaitsInjection)) || !variables.isDkronHa
    message: dkron-ha may only delete the dkron servers of a StatefulSet
    reason: Forbidden
