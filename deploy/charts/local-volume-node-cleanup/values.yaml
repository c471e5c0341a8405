# The names are those of upstream's chart for this controller, except where a
# comment says "Holdfast only". docs/cluster/provisioner.md explains the settings.

# Required: the classes whose data is lost with the node.
storageClassNames: []
# CSI drivers whose volumes of those classes count as local, as in --csi-drivers.
csiDrivers: []
# Those of csiDrivers whose deleted volumes lose their provisioner's finalizer.
removeProvisionerFinalizer: []
# How long a node must remain deleted before the claims on its volumes are deleted.
pvcDeletionDelay: 60s
stalePVDiscoveryInterval: 10s
# Holdfast only. Log what would be deleted, and delete nothing.
dryRun: false
# Additional flags. args is Holdfast's other name for them, and both apply.
additionalArgs: []
args: []
metrics:
  port: 8080
  path: /metrics
# Holdfast only. Only the elected leader is active.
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
podSecurityContext: {}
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
