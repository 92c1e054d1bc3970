# The base with a third replica and a high scheduling priority, for clusters where dkron pods must not have to wait for
# the webhook after a node failure.
# Equivalent to: dkron-ha manifests --replicas 3 --priority-class system-cluster-critical
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../../base
patches:
- target:
    kind: Deployment
    name: dkron-ha
  patch: |-
    - op: replace
      path: /spec/replicas
      value: 3
    - op: add
      path: /spec/template/spec/priorityClassName
      value: system-cluster-critical
