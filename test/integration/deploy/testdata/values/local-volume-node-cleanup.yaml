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
storageClassNames: [set-first, set-second]
pvcDeletionDelay: 42m
stalePVDiscoveryInterval: 43s
dryRun: true
args: [--worker-threads=4002]
replicas: 4003
rbac: {create: true}
csiDrivers: [set-driver, "set-other-driver=annotation:a|attribute:b"]
removeProvisionerFinalizer: [set-driver]
additionalArgs: [--resync=44m]
metrics: {port: 4004, path: /set-metrics}
podSecurityContext: {runAsUser: 4005}
