# The base, with certificates from cert-manager instead of the built-in CA.
# Equivalent to: dkron-ha manifests --certificates cert-manager
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../../base
- cert-manager-ca-issuer.yaml
- cert-manager-ca.yaml
- cert-manager-issuer.yaml
- cert-manager-certificate.yaml
patches:
# Let cert-manager's CA injector write caBundle.
- target:
    kind: MutatingWebhookConfiguration
    name: dkron-ha
  patch: |-
    - op: add
      path: /metadata/annotations
      value:
        cert-manager.io/inject-ca-from: dkron-ha/dkron-ha
# Mount the Secret that cert-manager maintains.
- target:
    kind: Deployment
    name: dkron-ha
  patch: |-
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --cert-dir=/certs
    - op: add
      path: /spec/template/spec/containers/0/volumeMounts
      value:
      - name: certs
        mountPath: /certs
        readOnly: true
    - op: add
      path: /spec/template/spec/volumes
      value:
      - name: certs
        secret:
          secretName: dkron-ha-tls
          defaultMode: 292
# Remove the permissions that only the built-in CA needs: patching caBundle, and access to its Secret.
- target:
    kind: ClusterRole
    name: dkron-ha
  patch: |-
    - op: replace
      path: /rules/1/verbs
      value:
      - get
      - list
      - watch
- target:
    kind: Role
    name: dkron-ha
  patch: |-
    - op: remove
      path: /rules/3
    - op: remove
      path: /rules/2
