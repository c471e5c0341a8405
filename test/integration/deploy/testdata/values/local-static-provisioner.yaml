# Every value of the chart, each with a text that can be found in the result.
imagePullSecrets: [{name: set-pull-secret}]
nameOverride: set-name
fullnameOverride: set-fullname
podAnnotations: {a: set-pod-annotation}
podLabels: {a: set-pod-label}
priorityClassName: set-priority
nodeSelector: {a: set-node-selector}
affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: set-affinity, labelSelector: {}}]}}
tolerations: [{key: set-toleration, operator: Exists}]
resources: {limits: {memory: 321Mi}}
securityContext: {runAsGroup: 4001}
image: set-image
imagePullPolicy: Never
serviceAccount: {create: true, name: set-account}
serviceMonitor:
  enabled: true
  interval: 41s
  namespace: set-monitoring
  additionalLabels: {a: set-monitor-label}
  relabelings: [{targetLabel: set-relabeling}]
classes:
  - name: set.class
    hostDir: /set-host-dir
    mountDir: /set-mount-dir
    volumeMode: Block
    accessMode: ReadWriteOncePod
    fsType: xfs
    namePattern: "*-set-pattern"
    blockCleanerCommand: [/set-cleaner, "4002"]
    dirtyVolumePolicy: Wipe
    labelsForPV: {b: set-class-label}
    selector: [{matchExpressions: [{key: set-selector, operator: Exists}]}]
    allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [set-topology]}]}]
    storageClass: {reclaimPolicy: Retain, isDefaultClass: true, provisioner: set-provisioner}
  - {name: set-same-directory, hostDir: /set-host-dir, mountDir: /set-mount-dir, storageClass: true}
directoryClasses: [{name: set-directories, hostDir: /set-pool, capacity: 43Gi, aliases: [set-alias], adoptFrom: /set-adopt}]
labelsForPV: {a: set-pv-label}
nodeLabels: [set-node-label]
setPVOwnerRef: true
useJobForCleaning: true
useNodeNameOnly: true
minResyncPeriod: 44m
removeNodeNotReadyTaint: true
provisionerNotReadyNodeTaintKey: set-taint
maxConcurrentCleanings: 4003
cleanBytesPerSecond: 45Mi
stateDir: /set-state
kubeletPodsDir: /set-pods
rbac:
  create: true
  extraRules: [{apiGroups: [set-group], resources: [things], verbs: [get]}]
kubeConfigEnv: /set-kubeconfig
privileged: true
mountDevVolume: true
hostPID: true
additionalVolumes: [{name: extra, secret: {secretName: set-volume}}]
additionalVolumeMounts: [{name: extra, mountPath: /set-extra-mount}]
initContainers: [{name: init, image: set-init, volumeMounts: [{name: provisioner-dev, mountPath: /dev}]}]
updateStrategy: {rollingUpdate: {maxUnavailable: 46%}}
livenessProbe: {periodSeconds: 4004}
readinessProbe: {httpGet: {path: /set-readiness, port: metrics}}
startupProbe: {httpGet: {path: /set-startup, port: metrics}}
prometheusRule:
  enabled: true
  wipeDuration: 48h
  additionalLabels: {a: set-rule-label}
additionalArgs: [--kube-api-burst=4005]
