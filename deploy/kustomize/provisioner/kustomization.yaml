# The provisioner with one class, local-disks, of what is in /mnt/disks.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - rbac.yaml
  - config.yaml
  - daemonset.yaml
