# The test copies the controllers' directories from their Go modules.
namespace: flux-system
resources:
  - access.yaml
  - source-controller/crd
  - source-controller/manager
  - kustomize-controller/crd
  - kustomize-controller/manager
  - helm-controller/crd
  - helm-controller/manager
images:
  - {name: fluxcd/source-controller, newName: holdfast.local/source-controller, newTag: test}
  - {name: fluxcd/kustomize-controller, newName: holdfast.local/kustomize-controller, newTag: test}
  - {name: fluxcd/helm-controller, newName: holdfast.local/helm-controller, newTag: test}
patches:
  - target: {kind: Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/serviceAccountName, value: flux}
      - {op: add, path: /spec/template/spec/priorityClassName, value: system-cluster-critical}
      - {op: add, path: /spec/template/spec/nodeSelector, value: {kubernetes.io/os: linux}}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --max-retry-delay=5s}
  - target: {kind: Deployment, name: (kustomize|helm)-controller}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --requeue-dependency=2s}
