# The metrics server under the names of upstream's manifests, so it can be applied over them.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - pairs: {k8s-app: metrics-server}
resources:
  - rbac.yaml
  - deployment.yaml
  - service.yaml
