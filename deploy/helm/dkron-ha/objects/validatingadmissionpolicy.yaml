# Restricts the sidecar to changing the label dkron-ha.io/leader and the annotation dkron-ha.io/formed on dkron pods.
# This needs a policy, because RBAC can only allow patching a pod as a whole.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dkron-ha-server
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    # No pod is injected in kube-system, and some platforms warn about a policy that applies there.
    namespaceSelector:
      matchExpressions:
      - key: kubernetes.io/metadata.name
        operator: NotIn
        values:
        - kube-system
    objectSelector: {}
    resourceRules:
    - apiGroups:
      - ""
      apiVersions:
      - v1
      resources:
      - pods
      - pods/*
      operations:
      - UPDATE
      scope: Namespaced
  matchConditions:
  - name: dkron-ha.io/server-account
    expression: >-
      request.userInfo.username.startsWith('system:serviceaccount:') && (request.userInfo.username.endsWith(':dkron-ha-server') ||
      (request.userInfo.username.startsWith('system:serviceaccount:' + request.namespace + ':') && request.?subResource.orValue('') in ['', 'status']))
  variables:
  # Any ServiceAccount named dkron-ha-server, and any other account of the pod's namespace that may change the pod only
  # through the role dkron-ha-server. RBAC gives the role that allows a request as its reason.
  # A check that RBAC denies goes on to the platform's authorization webhook, which can be slow. So each validation uses
  # this variable last, and it is only evaluated for a request that would otherwise be refused.
  - name: usesOurRole
    expression: >-
      request.userInfo.username.endsWith(':dkron-ha-server') ||
      (authorizer.requestResource.check('patch').reason().contains('of ClusterRole "dkron-ha-server"') &&
      !authorizer.requestResource.check('update').allowed())
  - name: labels
    expression: object.metadata.?labels.orValue({})
  - name: oldLabels
    expression: oldObject.metadata.?labels.orValue({})
  - name: annotations
    expression: object.metadata.?annotations.orValue({})
  - name: oldAnnotations
    expression: oldObject.metadata.?annotations.orValue({})
  validations:
  - expression: >-
      'dkron-ha.io/injected' in variables.oldLabels || 'dkron-ha.io/leader' in variables.oldLabels || !variables.usesOurRole
    message: the role dkron-ha-server only allows changing injected dkron pods
    reason: Forbidden
  - expression: >-
      variables.labels.all(k, k == 'dkron-ha.io/leader' || (k in variables.oldLabels && variables.oldLabels[k] == variables.labels[k])) &&
      variables.oldLabels.all(k, k == 'dkron-ha.io/leader' || k in variables.labels) || !variables.usesOurRole
    message: dkron-ha-server may not change any pod label except dkron-ha.io/leader
    reason: Forbidden
  - expression: >-
      variables.annotations.all(k, k == 'dkron-ha.io/formed' || (k in variables.oldAnnotations &&
      variables.oldAnnotations[k] == variables.annotations[k])) && variables.oldAnnotations.all(k, k == 'dkron-ha.io/formed' || k in variables.annotations) ||
      !variables.usesOurRole
    message: dkron-ha-server may not change any pod annotation except dkron-ha.io/formed
    reason: Forbidden
  - expression: >-
      object.spec == oldObject.spec && object.?status == oldObject.?status && object.metadata.?finalizers == oldObject.metadata.?finalizers &&
      object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences || !variables.usesOurRole
    message: dkron-ha-server may not change a pod's spec, status, finalizers or owner references
    reason: Forbidden
