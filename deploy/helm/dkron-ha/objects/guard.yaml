# An admission policy that rejects dkron server pods that would start without the dkron-ha wrapper, because such a
# server may bootstrap a second cluster. It takes effect if the MutatingWebhookConfiguration is deleted, after which
# nothing injects the wrapper into new pods.
#
# The policy uses the same selectors and match conditions as the MutatingWebhookConfiguration. It only rejects pods that
# the webhook would have injected or rejected, so any pod that the webhook admits also passes this policy.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dkron-ha-guard
  labels:
    app.kubernetes.io/name: dkron-ha
    app.kubernetes.io/part-of: dkron-ha
spec:
  # Admit the pod if one of this policy's CEL expressions fails to evaluate.
  failurePolicy: Ignore
  paramKind:
    apiVersion: v1
    kind: ServiceAccount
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
      operations:
      - CREATE
      scope: Namespaced
  matchConditions:
  - name: dkron-ha.io/not-a-mirror-pod
    expression: "!('kubernetes.io/config.mirror' in object.metadata.?annotations.orValue({}))"
  - name: dkron-ha.io/dkron-workload
    expression: >-
      object.spec.containers != null && object.spec.containers.size() > 0 && (object.?metadata.?labels[?'dkron-ha.io/inject'].orValue('') == 'true' ||
      object.spec.containers.exists(c, c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')) || object.spec.containers.map(c,
      (c.?command.orValue([]) + c.?args.orValue([])).join(' ')).exists(line, line.contains('dkron') && line.contains('agent') && (line.size() > 16384 ||
      line.matches(r'(^|[\s/(;&|\x22\x27\x60])dkron[\x22\x27)}]*([ \t]|\\\n)((\\\n|[^;&|\n])*([ \t]|\\\n))?[\x22\x27]?agent([\s;&|<>)}\x22\x27\x60]|$)'))))
  variables:
  # Facts about each container. The values of a CEL map must have one type, hence dyn().
  # - image: the image is a dkron image.
  # - entry: the image's own entrypoint runs, because the container sets no command.
  # - words: the command and its arguments.
  # - shell: the command line names a shell.
  # - scripts: the arguments that contain whitespace, and so may be shell scripts.
  # - env: the environment variables.
  - name: containers
    expression: >-
      object.spec.containers.map(c, {'image': dyn(c.?image.orValue('').matches(r'(^|/)dkron(-pro)?([:@][^/]*)?$')),
      'entry': dyn(c.?command.orValue([]).size() == 0), 'words': dyn((c.?command.orValue([]) + c.?args.orValue([]))),
      'shell': dyn((c.?command.orValue([]) + c.?args.orValue([])).exists(w, w.matches(r'(^|[/\\])(sh|bash|ash|dash|zsh|busybox)(\.exe)?$'))),
      'scripts': dyn((c.?command.orValue([]) + c.?args.orValue([])).filter(w, w.matches(r'\s'))), 'env': dyn(c.?env.orValue([]))})
  # True if one of the pod's containers already runs the dkron-ha wrapper.
  - name: wrapped
    expression: variables.containers.exists(c, '/dkron-ha/bin/dkron-ha-init' in c.words)
  # The pod targets Windows or an unsupported architecture. The webhook does not inject such pods.
  - name: elsewhere
    expression: >-
      object.spec.?os.?name.orValue('') == 'windows' || object.spec.?nodeSelector[?'kubernetes.io/os'].orValue('') == 'windows' ||
      !(object.spec.?nodeSelector[?'kubernetes.io/arch'].orValue('amd64') in ['amd64', 'arm64'])
  # True if the pod's labels show that it comes from a template of servers that an earlier release has injected.
  - name: stamped
    expression: object.metadata.?labels[?'dkron-ha.io/injected'].orValue('') == 'true' && object.metadata.?labels[?'dkron-ha.io/server-of'].hasValue()
  # True if the pod has no controlling owner, or belongs to a StatefulSet. The webhook skips servers with other kinds of
  # owner, because their names are not stable. It annotates a pod that it skips because of the pod's StatefulSet.
  - name: named
    expression: >-
      object.metadata.?ownerReferences.orValue([]).filter(o, o.?controller.orValue(false)).all(o, o.kind == 'StatefulSet' &&
      o.apiVersion.startsWith('apps/')) && !('stamp.dkron-ha.io/skipped' in object.metadata.?annotations.orValue({}))
  # The containers that clearly run `dkron agent`: through the dkron image's entrypoint, as their command, or as a
  # simple command in a shell script. A script only counts if no quote, comment or escape precedes that command.
  - name: agents
    expression: >-
      variables.containers.filter(c, (c.image && c.entry && c.words.size() > 0 && c.words[0] == 'agent') || (!c.shell && c.words.size() > 1 &&
      c.words[0].matches(r'(^|/)dkron$') && c.words[1] == 'agent') || (c.shell && !c.entry && c.scripts.size() > 0 &&
      c.scripts[0].matches(r'^([^\x22\x27#\\\x60]*[;&|(\n])?\s*(exec\s+)?([^\s\x22\x27#\\\x60;&|()]*/)?dkron[ \t]+agent(\s|$)')))
  # The pod is a server according to its injected labels, its role annotation, the --server flag or DKRON_SERVER.
  - name: server
    expression: >-
      variables.stamped || object.metadata.?annotations[?'dkron-ha.io/role'].orValue('') == 'server' ||
      (object.metadata.?annotations[?'dkron-ha.io/role'].orValue('') != 'agent' && variables.agents.exists(c,
      c.words.join(' ').matches(r'\s--server(=true)?([\s;&|)]|$)') || c.env.exists(e, e.name == 'DKRON_SERVER' && e.?value.orValue('') == 'true')))
  validations:
  - expression: variables.wrapped || variables.elsewhere || !variables.named || variables.agents.size() == 0 || !variables.server
    message: >-
      DKHA-013: spec.containers: this dkron server was not injected and would start without its wrapper; restore the
      MutatingWebhookConfiguration dkron-ha, or label the pod dkron-ha.io/inject=false (docs/codes.md#dkha-013)
    reason: Forbidden
