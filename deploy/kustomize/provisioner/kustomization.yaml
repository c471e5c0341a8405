# The provisioner with one class, local-disks, for the disks in /mnt/disks.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - rbac.yaml
  - config.yaml
  - daemonset.yaml
