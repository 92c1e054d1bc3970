# A dkron cluster for production. docs/production.md explains it, and lists the commands that deploy it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: billing
resources:
- namespace.yaml
- servers.yaml
- agents.yaml
- network-policies.yaml
