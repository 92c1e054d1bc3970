# Defines which objects the API server sends to the webhook. Every field that the API server would default is spelled
# out, so that tools that compare this file with the live object see no drift.
#
# There are two pairs of webhooks, each with one webhook for pods and one for StatefulSets. The pair named
# *.injection.dkron-ha.io covers opted-in namespaces. The pair named *.injected.dkron-ha.io covers objects that are
# already injected, in all other namespaces. A namespace matches only one pair, so nothing is sent twice.
#
# The match conditions decide which workloads are blocked while the webhook is down. They are as narrow as possible
# without missing anything that the injection engine recognises as dkron. Besides the label dkron-ha.io/inject=true,
# they match:
# - an image whose last path segment is dkron or dkron-pro, with or without a tag or digest;
# - a command line in which the word dkron is followed by the word agent. Flags may come in between, but the end of a
#   shell command may not. \x22, \x27 and \x60 are the three quote characters, escaped so as not to end the literal.
#
# The API server limits each CEL expression to a cost of one million, and treats exceeding it as a failure of the
# webhook. Matching the regular expression for command lines costs 3 per character, so cheap substring checks come
# first. If a command line is too long to match within the limit, the regular expression is skipped and the object is
# sent to the webhook.
#
# The API server evaluates match conditions before it validates the object. The conditions exclude a pod without
# containers, so that such a pod is rejected by the API server's own validation, which has a clearer error message.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: dkron-ha
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/component: webhook
    app.kubernetes.io/part-of: dkron-ha
    app.kubernetes.io/version: "0.10.0"
webhooks:
- name: pods.injection.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    scope: Namespaced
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
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/not-a-mirror-pod
    expression: "!('kubernetes.io/config.mirror' in object.metadata.?annotations.orValue({}))"
  - name: dkron-ha.io/dkron-workload
    expression: >-
      object.spec.containers != null && object.spec.containers.size() > 0 && (object.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      object.spec.containers.exists(c, c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) || object.spec.containers.map(c,
      (c.?command.orValue([]) + c.?args.orValue([])).join(' ')).exists(line, line.contains('dkron') && line.contains('agent') && (line.size() > 16384 ||
      line.matches(r'(^|[\s/(;&|\x22\x27\x60])dkron[\x22\x27)}]*([ \t]|\\\n)((\\\n|[^;&|\n])*([ \t]|\\\n))?[\x22\x27]?agent([\s;&|<>)}\x22\x27\x60]|$)'))))
  failurePolicy: Fail
  sideEffects: None
  reinvocationPolicy: IfNeeded
  # A short timeout is enough, because the webhook handles a request in well under a millisecond.
  timeoutSeconds: 3
- name: statefulsets.injection.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    resources:
    - statefulsets
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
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
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/spec-changed
    expression: request.operation == 'CREATE' || object.spec != oldObject.spec
  - name: dkron-ha.io/not-opted-out
    expression: object.spec.template.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') != 'false'
  - name: dkron-ha.io/dkron-workload
    expression: >-
      object.spec.template.spec.containers != null && object.spec.template.spec.containers.size() > 0 &&
      (object.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      object.spec.template.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' || object.spec.template.spec.containers.exists(c,
      c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) || object.spec.template.spec.containers.map(c,
      (c.?command.orValue([]) + c.?args.orValue([])).join(' ')).exists(line, line.contains('dkron') && line.contains('agent') && (line.size() > 16384 ||
      line.matches(r'(^|[\s/(;&|\x22\x27\x60])dkron[\x22\x27)}]*([ \t]|\\\n)((\\\n|[^;&|\n])*([ \t]|\\\n))?[\x22\x27]?agent([\s;&|<>)}\x22\x27\x60]|$)'))))
  failurePolicy: Fail
  sideEffects: None
  reinvocationPolicy: IfNeeded
  timeoutSeconds: 3
- name: pods.injected.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: dkron-ha.io/injection
      operator: NotIn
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
    - key: dkron-ha.io/injected
      operator: In
      values:
      - "true"
    - key: dkron-ha.io/inject
      operator: NotIn
      values:
      - "false"
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/not-a-mirror-pod
    expression: "!('kubernetes.io/config.mirror' in object.metadata.?annotations.orValue({}))"
  - name: dkron-ha.io/dkron-workload
    expression: >-
      object.spec.containers != null && object.spec.containers.size() > 0 && (object.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      object.spec.containers.exists(c, c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) || object.spec.containers.map(c,
      (c.?command.orValue([]) + c.?args.orValue([])).join(' ')).exists(line, line.contains('dkron') && line.contains('agent') && (line.size() > 16384 ||
      line.matches(r'(^|[\s/(;&|\x22\x27\x60])dkron[\x22\x27)}]*([ \t]|\\\n)((\\\n|[^;&|\n])*([ \t]|\\\n))?[\x22\x27]?agent([\s;&|<>)}\x22\x27\x60]|$)'))))
  failurePolicy: Fail
  sideEffects: None
  reinvocationPolicy: IfNeeded
  timeoutSeconds: 3
- name: statefulsets.injected.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    resources:
    - statefulsets
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  namespaceSelector:
    matchExpressions:
    - key: dkron-ha.io/injection
      operator: NotIn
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
    - key: dkron-ha.io/injected
      operator: In
      values:
      - "true"
    - key: dkron-ha.io/inject
      operator: NotIn
      values:
      - "false"
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/spec-changed
    expression: request.operation == 'CREATE' || object.spec != oldObject.spec
  - name: dkron-ha.io/not-opted-out
    expression: object.spec.template.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') != 'false'
  - name: dkron-ha.io/dkron-workload
    expression: >-
      object.spec.template.spec.containers != null && object.spec.template.spec.containers.size() > 0 &&
      (object.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      object.spec.template.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' || object.spec.template.spec.containers.exists(c,
      c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) || object.spec.template.spec.containers.map(c,
      (c.?command.orValue([]) + c.?args.orValue([])).join(' ')).exists(line, line.contains('dkron') && line.contains('agent') && (line.size() > 16384 ||
      line.matches(r'(^|[\s/(;&|\x22\x27\x60])dkron[\x22\x27)}]*([ \t]|\\\n)((\\\n|[^;&|\n])*([ \t]|\\\n))?[\x22\x27]?agent([\s;&|<>)}\x22\x27\x60]|$)'))))
  failurePolicy: Fail
  sideEffects: None
  reinvocationPolicy: IfNeeded
  timeoutSeconds: 3
# This webhook receives workloads whose image has dkron in its name but is not recognised as dkron. It changes nothing,
# and returns a warning that explains how to enable injection. Its failurePolicy is Ignore, so that these workloads are
# not blocked while dkron-ha is down.
- name: unrecognised.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    resources:
    - statefulsets
    operations:
    - CREATE
    scope: Namespaced
  - apiGroups:
    - ""
    apiVersions:
    - v1
    resources:
    - pods
    operations:
    - CREATE
    scope: Namespaced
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
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/nobody-decided
    expression: >-
      (request.kind.kind == 'Pod' ? object : object.spec.template).?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == ''
  - name: dkron-ha.io/like-dkron
    expression: >-
      (request.kind.kind == 'Pod' ? object : object.spec.template).spec.containers.exists(c,
      c.?image.orValue('').matches(r'dkron[^/]*$') && 'agent' in c.?command.orValue([]) + c.?args.orValue([]))
  - name: dkron-ha.io/not-dkron
    expression: >-
      !(request.kind.kind == 'Pod' ? object : object.spec.template).spec.containers.exists(c,
      c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$'))
  failurePolicy: Ignore
  sideEffects: None
  reinvocationPolicy: Never
  timeoutSeconds: 3
# This webhook receives the other workloads that may run dkron servers, set a node name, have other containers, or rely on the
# entry point of an image that is not dkron's own. It changes nothing. It rejects an unknown entry point, and otherwise only
# returns warnings. Its failurePolicy is Ignore for the same reason.
- name: workloads.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - apps
    apiVersions:
    - v1
    resources:
    - deployments
    - daemonsets
    - replicasets
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
  - apiGroups:
    - batch
    apiVersions:
    - v1
    resources:
    - cronjobs
    - jobs
    operations:
    - CREATE
    - UPDATE
    scope: Namespaced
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
  matchPolicy: Equivalent
  matchConditions:
  # An existing Deployment or CronJob must go on getting its pods.
  - name: dkron-ha.io/not-derived
    expression: "!(request.kind.kind in ['ReplicaSet', 'Job'] && has(object.metadata.ownerReferences))"
  - name: dkron-ha.io/template-changed
    expression: >-
      request.operation == 'CREATE' ||
      object.spec.?jobTemplate.spec.orValue(object.spec).template != oldObject.spec.?jobTemplate.spec.orValue(oldObject.spec).template
  - name: dkron-ha.io/may-run-dkron
    expression: >-
      [object.spec.?jobTemplate.spec.orValue(object.spec).template].exists(t, t.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      t.spec.containers.exists(c, ([c.?image.orValue('')] + c.?command.orValue([]) + c.?args.orValue([])).exists(word, word.contains('dkron'))))
  - name: dkron-ha.io/may-need-a-warning
    expression: >-
      [object.spec.?jobTemplate.spec.orValue(object.spec).template].exists(t, t.?metadata.?annotations[?'dkron-ha.io/role'].orValue('') == 'server' ||
      t.spec.containers.exists(c, (c.?command.orValue([]) + c.?args.orValue([])).exists(word, word.contains('--server') || word.contains('--node-name')) ||
      c.?env.orValue([]).exists(v, v.name in ['DKRON_SERVER', 'DKRON_NODE_NAME']) ||
      (!has(c.command) && has(c.args) && !c.?image.orValue('').matches(r'^(docker\.io/)?dkron/dkron([:@]|$)'))) ||
      t.?metadata.?labels[?'dkron-ha.io/inject'].hasValue() || size(t.spec.containers) > 1 || t.spec.?initContainers.orValue([]).exists(c, has(c.restartPolicy)))
  failurePolicy: Ignore
  sideEffects: None
  reinvocationPolicy: Never
  timeoutSeconds: 3
# This webhook receives the update with which a namespace loses its label, and refuses it while dkron depends on that.
# It is not asked about `dkron-ha opt-out`, or about a namespace that is being deleted. Its failurePolicy is Fail, because a
# GitOps tool repeats a refused update until it gets through.
- name: namespaces.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    resources:
    - namespaces
    operations:
    - UPDATE
    scope: Cluster
  namespaceSelector:
    matchExpressions:
    - key: dkron-ha.io/injection
      operator: NotIn
      values:
      - enabled
    - key: kubernetes.io/metadata.name
      operator: NotIn
      values:
      - kube-system
      - kube-public
      - kube-node-lease
      - dkron-ha
  # An object selector also matches the object as it was before the update.
  objectSelector:
    matchExpressions:
    - key: dkron-ha.io/injection
      operator: In
      values:
      - enabled
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/not-being-deleted
    expression: "!has(oldObject.metadata.deletionTimestamp)"
  - name: dkron-ha.io/not-an-opt-out
    expression: request.?options.?fieldManager.orValue('') != 'dkron-ha-opt-out'
  failurePolicy: Fail
  sideEffects: None
  reinvocationPolicy: Never
  timeoutSeconds: 3
# This webhook receives the update with which a namespace gets its label, and refuses it if the entry point of a running dkron
# pod is unknown. Its failurePolicy is Ignore, so that namespaces can be managed while dkron-ha is down.
- name: opt-in.dkron-ha.io
  admissionReviewVersions:
  - v1
  clientConfig:
    service:
      name: dkron-ha
      namespace: dkron-ha
      path: /mutate
      port: 443
  rules:
  - apiGroups:
    - ""
    apiVersions:
    - v1
    resources:
    - namespaces
    operations:
    - UPDATE
    scope: Cluster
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
    - key: dkron-ha.io/injection
      operator: NotIn
      values:
      - enabled
  matchPolicy: Equivalent
  matchConditions:
  - name: dkron-ha.io/not-being-deleted
    expression: "!has(oldObject.metadata.deletionTimestamp)"
  failurePolicy: Ignore
  sideEffects: None
  reinvocationPolicy: Never
  timeoutSeconds: 3
