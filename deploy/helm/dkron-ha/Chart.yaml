apiVersion: v2
name: dkron-ha
description: A mutating admission webhook that turns plain dkron manifests into a highly available cluster
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.30.0-0"
