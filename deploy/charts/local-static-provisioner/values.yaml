# The names are those of upstream's chart, local-static-provisioner, except where
# a comment says "Holdfast only". docs/cluster/provisioner.md explains the settings.

# One entry per storage class of disks. All keys but name, storageClass, reclaimPolicy and
# allowedTopologies go into the provisioner's storageClassMap as they are.
classes:
  - name: fast-disks
    # The discovery directory: each mount point or link to a device in it is a volume.
    hostDir: /mnt/fast-disks
    # Holdfast only. Selects disks by their properties; hostDir is then optional.
    # deviceSelector: {minSize: 500Gi, rotational: false}
    volumeMode: Filesystem
    fsType: ext4
    namePattern: "*"
    blockCleanerCommand: [/scripts/shred.sh, "2"]
    # Holdfast only. Labels for the PVs of this class, by which a claim can select them.
    # labelsForPV: {disk: nvme}
    # true creates the StorageClass too, and so does a map with any of
    # reclaimPolicy, isDefaultClass and provisioner.
    storageClass: false
    # Holdfast only. The same as storageClass.reclaimPolicy.
    # reclaimPolicy: Retain
    # Holdfast only. With DeleteClaim, each node's token can list and delete all pods and claims of the cluster.
    # lostVolumePolicy: Report

# Holdfast only. Classes whose volumes are directories created on demand. Their
# StorageClass is created unless storageClass is false. For example:
#   - {name: scratch, hostDir: /var/lib/scratch, capacity: 100Gi}
# docs/reference/volumes.md lists the keys.
# With such a class, each node's token can list all pods and patch all claims of the cluster.
directoryClasses: []

# Labels for each new PV of a disk (not of a directory), and labels of the node to copy to it.
labelsForPV: {}
nodeLabels: []
# Make the Node the owner of its volumes, so that they are deleted with it.
setPVOwnerRef: false
# Clean block devices in Jobs instead of in the provisioner's pod.
useJobForCleaning: false
# Omit the Node's UID from the provisioner's name, so that volumes outlive the Node.
useNodeNameOnly: false
minResyncPeriod: ""
# Remove this taint from the node once its volumes are offered.
removeNodeNotReadyTaint: false
provisionerNotReadyNodeTaintKey: sig-storage-local-static-provisioner/agent-not-ready
# Holdfast only. Empty means the provisioner's default.
maxConcurrentCleanings:
cleanBytesPerSecond:
# Holdfast only. The host directory where cleanings are recorded, in a subdirectory
# per release. It must survive a reboot.
stateDir: /var/lib/holdfast-provisioner
# Holdfast only. The kubelet's pods directory, mounted read-only so that no volume is wiped
# while a container still uses it. Change it if the kubelet has another --root-dir.
kubeletPodsDir: /var/lib/kubelet/pods

# "make images" builds this image. The value may be a template.
image: holdfast.local/local-volume-provisioner:{{ .Chart.AppVersion }}
imagePullPolicy: ""
imagePullSecrets: []
# Additional flags of the provisioner, such as --v=2.
additionalArgs: []

nameOverride: ""
fullnameOverride: ""
rbac:
  create: true
  # Appended to the ClusterRole.
  extraRules: []
serviceAccount:
  create: true
  name: ""
# The path of a kubeconfig in the pod, to use instead of the service account.
kubeConfigEnv: ""

# Block devices need both of these.
privileged: true
mountDevVolume: true
# Lets the provisioner see all mounts and paths of the host when it checks that a disk is unused.
hostPID: false
# With a runAsUser other than root, an init container gives stateDir to that user, who
# must also be able to read and clean the volumes, and own .holdfast in each hostDir.
securityContext: {}
additionalVolumes: []
additionalVolumeMounts: []
initContainers: []

podAnnotations: {}
podLabels: {}
# Only the provisioner can free the space of a deleted claim, so it must start and
# keep running under disk pressure. Upstream's default is "".
priorityClassName: system-node-critical
nodeSelector: {}
affinity: {}
# For the cleanup Jobs too.
tolerations: []
resources: {}
updateStrategy:
  type: RollingUpdate
  rollingUpdate:
    maxUnavailable: 1
# For another handler, also set "tcpSocket: null".
livenessProbe:
  tcpSocket:
    port: metrics
  initialDelaySeconds: 10
  periodSeconds: 60
  timeoutSeconds: 5
  failureThreshold: 3
# Without a handler, the metrics port must be open, so a rollout stops at a pod that cannot start.
readinessProbe: {}
startupProbe: {}

# A Service and a ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 10s
  # Empty means the release's.
  namespace: ""
  additionalLabels: {}
  relabelings: []

# Holdfast only. Alerts for a missing disk and a stuck wipe. It needs serviceMonitor.enabled.
prometheusRule:
  enabled: false
  # How long a wipe may take. Raise it for large disks that are overwritten.
  wipeDuration: 6h
  additionalLabels: {}
