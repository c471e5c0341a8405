# Upstream has no chart for this controller. The names follow the provisioner's
# chart and the controller's flags; docs/cluster/provisioner.md explains them.

# Required: the classes whose data is lost with the node.
storageClassNames: []
# How long a node must remain deleted before the claims on its volumes are deleted.
pvcDeletionDelay: 60s
stalePVDiscoveryInterval: 10s
# Log what would be deleted, and delete nothing.
dryRun: false
# Additional flags.
args: []
# Only the elected leader is active.
replicas: 1

# "make images" builds this image. The value may be a template.
image: holdfast.local/local-volume-node-cleanup:{{ .Chart.AppVersion }}
imagePullPolicy: ""
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""
rbac:
  create: true
serviceAccount:
  create: true
  name: ""

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
affinity: {}
tolerations: []
resources:
  requests: {cpu: 10m, memory: 50Mi}
securityContext:
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}

# A Service and a ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 10s
  # Empty means the release's.
  namespace: ""
  additionalLabels: {}
  relabelings: []
