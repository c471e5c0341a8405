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
image: {repository: set-image, tag: set-tag, pullPolicy: Never}
args: [--kubelet-request-timeout=9s]
kubeletPinClaim: set-pin-claim
defaultArgs: [--metric-resolution=41s]
replicas: 4002
history: {enabled: true}
containerPort: 4004
hostNetwork: {enabled: false} # true excludes networkPolicy
networkPolicy: {enabled: true, from: [{podSelector: {matchLabels: {a: set-policy-peer}}}], egressPorts: [4003]}
service: {type: NodePort, port: 4005, annotations: {a: set-service-annotation}, labels: {a: set-service-label}}
apiService: {create: true, annotations: {a: set-api-annotation}}
tls:
  type: cert-manager
  clusterDomain: set-domain
  certManager:
    addInjectorAnnotations: true
    existingIssuer: {enabled: true, group: set-issuer-group, kind: ClusterIssuer, name: set-issuer}
    duration: 420h
    renewBefore: 43h
    annotations: {a: set-certificate-annotation}
    labels: {a: set-certificate-label}
namespaceOverride: kube-public
commonLabels: {b: set-common-label}
rbac: {create: true}
serviceAccount: {create: true, name: set-account, annotations: {a: set-sa-annotation}, secrets: [{name: set-sa-secret}]}
deploymentAnnotations: {a: set-deployment-annotation}
revisionHistoryLimit: 4006
updateStrategy: {type: Recreate}
podDisruptionBudget: {enabled: true, minAvailable: 44%, unhealthyPodEvictionPolicy: AlwaysAllow}
schedulerName: set-scheduler
topologySpreadConstraints: [{topologyKey: set-spread, labelSelector: {}, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
dnsConfig: {searches: [set-search]}
hostUsers: true
podSecurityContext: {fsGroup: 4007}
tmpVolume: {emptyDir: {sizeLimit: 45Mi}}
extraVolumes: [{name: extra, secret: {secretName: set-volume}}]
extraVolumeMounts: [{name: extra, mountPath: /set-extra-mount}]
livenessProbe: {periodSeconds: 4008}
readinessProbe: {periodSeconds: 4009}
metrics: {enabled: true}
serviceMonitor:
  enabled: true
  storageTokenSecret: set-storage-token
  interval: 47s
  scrapeTimeout: 46s
  additionalLabels: {a: set-monitor-label}
  relabelings: [{targetLabel: set-relabeling}]
  metricRelabelings: [{targetLabel: set-metric-relabeling}]
prometheusRule:
  enabled: true
  additionalLabels: {a: set-rule-label}
