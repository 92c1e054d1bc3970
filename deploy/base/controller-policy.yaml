# Restricts the webhook and the controller to the objects that they create, in the shapes in which they create them. This
# needs a policy, because RBAC cannot look at an object. It applies to no other user. The policy dkron-ha-deletions
# restricts their deletions.
#
# The policy leaves labels, annotations and other fields that grant nothing unchecked on our own objects, because the
# mutating webhooks of many platforms add them before it is evaluated.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dkron-ha-controller
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  failurePolicy: Fail
  matchConstraints:
    # With Equivalent, the API server would convert every core Event of every kubelet for this policy.
    matchPolicy: Exact
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - "*"
      resources:
      - serviceaccounts
      - services
      operations:
      - CREATE
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - policy
      apiVersions:
      - "*"
      resources:
      - poddisruptionbudgets
      operations:
      - CREATE
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - rbac.authorization.k8s.io
      apiVersions:
      - "*"
      resources:
      - rolebindings
      operations:
      - CREATE
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - apps
      apiVersions:
      - "*"
      resources:
      - statefulsets/status
      operations:
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - events.k8s.io
      apiVersions:
      - "*"
      resources:
      - events
      operations:
      - CREATE
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - coordination.k8s.io
      apiVersions:
      - "*"
      resources:
      - leases
      operations:
      - CREATE
      scope: Namespaced
    - apiGroups:
      - coordination.k8s.io
      apiVersions:
      - "*"
      resources:
      - leases
      resourceNames:
      - dkron-ha-scheduler
      operations:
      - UPDATE
      scope: Namespaced
    - apiGroups:
      - admissionregistration.k8s.io
      apiVersions:
      - "*"
      resources:
      - mutatingwebhookconfigurations
      operations:
      - UPDATE
      scope: Cluster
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
  - name: resource
    expression: request.resource.resource
  - name: isManagedKind
    expression: variables.resource in ['serviceaccounts', 'services', 'poddisruptionbudgets', 'rolebindings']
  - name: oldLabels
    expression: oldObject.metadata.?labels.orValue({})
  - name: annotations
    expression: object.metadata.?annotations.orValue({})
  - name: oldAnnotations
    expression: oldObject.metadata.?annotations.orValue({})
  - name: keepsLabelsAndOwners
    expression: >-
      object.metadata.?labels.orValue({}) == variables.oldLabels && object.metadata.?finalizers == oldObject.metadata.?finalizers &&
      object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
  - name: isManaged
    expression: object.metadata.?labels[?'app.kubernetes.io/managed-by'].orValue('') == 'dkron-ha-controller'
  - name: wasManaged
    expression: oldObject != null && variables.oldLabels[?'app.kubernetes.io/managed-by'].orValue('') == 'dkron-ha-controller'
  - name: lastApplied
    expression: "oldObject == null ? '' : variables.oldAnnotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('')"
  # Whether a user has applied a part of the spec with kubectl's client-side apply, which makes a Service or a budget theirs.
  - name: wasApplied
    expression: variables.lastApplied.matches(r'"spec"\s*:\s*\{\s*"')
  - name: isServiceOrBudget
    expression: variables.resource in ['services', 'poddisruptionbudgets']
  # The controller hands a Service or a budget over to a user by removing its label. It may also remove ports, and its
  # own labels from the selector of a Service, where a client-side apply leaves them.
  - name: isRelease
    expression: >-
      variables.isServiceOrBudget && variables.wasManaged && !variables.isManaged &&
      [object.spec, oldObject.spec].all(s, s.all(k, k in ['ports', 'selector'] ||
      (k in object.spec && k in oldObject.spec && object.spec[k] == oldObject.spec[k]))) &&
      object.spec.?ports.orValue([]).all(port, port in oldObject.spec.ports) &&
      (object.spec.?selector == oldObject.spec.?selector || (variables.wasApplied && variables.resource == 'services' &&
      has(object.spec.selector) && object.spec.selector.all(k, object.spec.selector[?k] == oldObject.spec.selector[?k]) &&
      oldObject.spec.selector.all(k, k in object.spec.selector || k.startsWith('dkron-ha.io/'))))
  # The resource whose new state must have the controller's shape.
  - name: written
    expression: "variables.isRelease ? '' : variables.resource"
  validations:
  - expression: >-
      !variables.isManagedKind || variables.isRelease || (variables.isManaged && (oldObject == null || variables.wasManaged)) || !variables.isDkronHa
    message: dkron-ha may only write objects with the label app.kubernetes.io/managed-by=dkron-ha-controller
    reason: Forbidden
  - expression: >-
      !variables.isServiceOrBudget || variables.isRelease || (!variables.wasApplied &&
      variables.annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('') == variables.lastApplied) || !variables.isDkronHa
    message: dkron-ha may only release a Service or a PodDisruptionBudget that a user has applied
    reason: Forbidden
  - expression: >-
      !variables.isManagedKind ||
      !(request.namespace in ['kube-system', 'kube-public', 'kube-node-lease', request.userInfo.username.split(':')[2]]) || !variables.isDkronHa
    message: dkron-ha may not write to its own namespace or to those of Kubernetes
    reason: Forbidden
  - expression: >-
      variables.written != 'serviceaccounts' || object.metadata.name in ['dkron-ha-server', 'dkron-ha-agent'] || !variables.isDkronHa
    message: dkron-ha may only write the ServiceAccounts dkron-ha-server and dkron-ha-agent
    reason: Forbidden
  - expression: >-
      variables.written != 'rolebindings' || (object.roleRef.kind == 'ClusterRole' && object.roleRef.name == object.metadata.name &&
      object.roleRef.name in ['dkron-ha-server', 'dkron-ha-agent', 'dkron-ha-jobs'] &&
      object.?subjects.orValue([]).all(s, s.kind == 'ServiceAccount' && s.?namespace.orValue(request.namespace) == request.namespace)) ||
      !variables.isDkronHa
    message: dkron-ha may only bind its own roles, and only to ServiceAccounts of the same namespace
    reason: Forbidden
  # An external address that a user has added to one of these Services may stay.
  - expression: >-
      variables.written != 'services' || (object.spec.type == 'ClusterIP' &&
      object.spec.?externalIPs.orValue([]).all(ip, oldObject != null && ip in oldObject.spec.?externalIPs.orValue([])) &&
      ['dkron-ha.io/server-of', 'dkron-ha.io/leader'].exists(label, label in object.spec.?selector.orValue({}))) || !variables.isDkronHa
    message: the Services of dkron-ha must select dkron servers, and have no external address
    reason: Forbidden
  - expression: >-
      variables.written != 'poddisruptionbudgets' || object.spec.?selector.?matchLabels[?'dkron-ha.io/server-of'].hasValue() || !variables.isDkronHa
    message: the PodDisruptionBudgets of dkron-ha must select dkron servers
    reason: Forbidden
  - expression: >-
      variables.resource != 'statefulsets' || (
      (oldObject.spec.updateStrategy.type == 'OnDelete' || 'dkron-ha.io/rollout-status' in variables.oldAnnotations) &&
      variables.keepsLabelsAndOwners && object.status == oldObject.status && [variables.annotations, variables.oldAnnotations].all(m,
      m.all(k, k == 'dkron-ha.io/rollout-status' || variables.annotations[?k] == variables.oldAnnotations[?k]))) || !variables.isDkronHa
    message: dkron-ha may only change the annotation dkron-ha.io/rollout-status of a StatefulSet with the strategy OnDelete
    reason: Forbidden
  - expression: >-
      variables.resource != 'events' || object.?reportingController.orValue('') == 'dkron-ha.io/controller' || !variables.isDkronHa
    message: dkron-ha may only write Events that name it as their reportingController
    reason: Forbidden
  - expression: >-
      variables.resource != 'leases' || oldObject != null || object.metadata.name == 'dkron-ha' || !variables.isDkronHa
    message: dkron-ha may only create the Lease dkron-ha
    reason: Forbidden
  - expression: >-
      variables.resource != 'leases' || oldObject == null || (variables.keepsLabelsAndOwners && object.?spec == oldObject.?spec &&
      [variables.annotations, variables.oldAnnotations].all(m, m.all(k, variables.annotations[?k] == variables.oldAnnotations[?k] ||
      (k.startsWith('outdated-backup.dkron-ha.io/') && variables.annotations[?k].orValue('') == 'plain-dkron') ||
      k.startsWith('stopped.dkron-ha.io/') ||
      (k.startsWith('scheduler.dkron-ha.io/') && !(k in variables.annotations))))) || !variables.isDkronHa
    message: dkron-ha may only mark a backup as out of date on this Lease, record that servers have stopped, and remove a heartbeat
    reason: Forbidden
  - expression: >-
      variables.resource != 'mutatingwebhookconfigurations' || (variables.keepsLabelsAndOwners &&
      variables.annotations == variables.oldAnnotations &&
      object.?webhooks.orValue([]).map(w, w.name) == oldObject.?webhooks.orValue([]).map(w, w.name) &&
      object.?webhooks.orValue([]).all(new, oldObject.webhooks.all(old, old.name != new.name || (
      [new, old].all(w, w.all(k, k == 'clientConfig' || (k in new && k in old && new[k] == old[k]))) &&
      new.clientConfig.?url == old.clientConfig.?url && new.clientConfig.?service == old.clientConfig.?service)))) || !variables.isDkronHa
    message: dkron-ha may only change the caBundle of its webhooks
    reason: Forbidden
