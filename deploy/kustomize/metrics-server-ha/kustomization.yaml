# Two metrics servers on different nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../metrics-server
  - pdb.yaml
patches:
  - target: {kind: Deployment, name: metrics-server}
    patch: |
      - {op: add, path: /spec/replicas, value: 2}
      - {op: add, path: /spec/strategy/rollingUpdate/maxUnavailable, value: 1}
      - op: add
        path: /spec/template/spec/affinity
        value:
          podAntiAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              - topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {k8s-app: metrics-server}}
