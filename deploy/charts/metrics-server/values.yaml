# The names and defaults are those of upstream's chart, metrics-server, except where
# a comment says otherwise. docs/cluster/metrics-server.md explains the flags.

# "make images" builds this image.
image:
  repository: holdfast.local/metrics-server
  # Empty means the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Put your flags in args: they come after defaultArgs.
args: []
defaultArgs:
  - --cert-dir=/tmp
  - --kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname
  - --kubelet-use-node-status-port
  - --metric-resolution=15s

# Holdfast only. For kubelets with self-signed certificates: the name of your
# PersistentVolumeClaim, in which the server stores the key that each kubelet presents
# first. Pods on different nodes need a claim with ReadWriteMany.
kubeletPinClaim: ""

# Holdfast only. Retains the last hour of usage, for peaks, sparklines and the time
# until a volume is full. Each replica needs 1 to 3 KB more a container.
history:
  enabled: false

# Each replica scrapes every node.
replicas: 1
# Empty means 10250, as upstream, or 4443 with hostNetwork, where 10250 is the kubelet's.
containerPort:
# For clusters whose API server cannot reach pod addresses.
hostNetwork:
  enabled: false
# Holdfast only. Admits the server's traffic, and no other traffic of its pods.
networkPolicy:
  enabled: false
  # The NetworkPolicyPeers that may connect: the API servers, and Prometheus if you
  # use it. Empty means any source.
  from: []
  # The TCP ports of the API server and the kubelets. DNS is always allowed.
  egressPorts: [443, 6443, 10250]
service:
  type: ClusterIP
  port: 443
  annotations: {}
  labels: {}

# Registers metrics.k8s.io (v1 and v1beta1) and metrics.holdfast.dev.
apiService:
  create: true
  annotations: {}
  # Applies only while there is no CA bundle, from here or from tls.
  insecureSkipTLSVerify: true
  # In PEM.
  caBundle: ""

# The serving certificate.
tls:
  # Its issuer: metrics-server (self-signed, at start), helm, cert-manager, or
  # existingSecret.
  type: metrics-server
  clusterDomain: cluster.local
  helm:
    certDurationDays: 365
    # Reuse the certificate on upgrade.
    lookup: true
  certManager:
    # Let cert-manager inject the CA bundle into the APIServices.
    addInjectorAnnotations: true
    # Without one, the chart adds a self-signing Issuer.
    existingIssuer:
      enabled: false
      group: cert-manager.io
      kind: Issuer
      name: my-issuer
    duration: ""
    renewBefore: ""
    annotations: {}
    labels: {}
  existingSecret:
    name: ""
    # Read the CA bundle from the Secret, unless apiService.caBundle is set.
    lookup: true

nameOverride: ""
fullnameOverride: ""
namespaceOverride: ""
commonLabels: {}
rbac:
  create: true
serviceAccount:
  create: true
  name: ""
  annotations: {}
  secrets: []

deploymentAnnotations: {}
revisionHistoryLimit:
updateStrategy: {}
podDisruptionBudget:
  enabled: false
  minAvailable:
  maxUnavailable:
  unhealthyPodEvictionPolicy:

podAnnotations: {}
podLabels: {}
priorityClassName: system-cluster-critical
schedulerName: ""
nodeSelector: {}
affinity: {}
tolerations: []
topologySpreadConstraints: []
dnsConfig: {}
resources:
  requests: {cpu: 100m, memory: 200Mi}
# false runs the pod in a user namespace. Empty means the cluster's default.
hostUsers:
podSecurityContext: {}
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
tmpVolume:
  emptyDir: {}
extraVolumes: []
extraVolumeMounts: []
livenessProbe:
  httpGet: {path: /livez, port: https, scheme: HTTPS}
  periodSeconds: 10
  failureThreshold: 3
# Without upstream's initial delay: this server listens immediately.
readinessProbe:
  httpGet: {path: /readyz, port: https, scheme: HTTPS}
  periodSeconds: 10
  failureThreshold: 3

# Allows unauthenticated access to the server's own /metrics.
metrics:
  enabled: false
# For the Prometheus Operator; it needs metrics.enabled.
serviceMonitor:
  enabled: false
  # Holdfast only. To scrape /metrics/storage too, name a Secret whose key "token" may get
  # that URL. Grant it nothing else: Prometheus does not verify the server.
  storageTokenSecret: ""
  interval: 1m
  scrapeTimeout: 10s
  additionalLabels: {}
  relabelings: []
  metricRelabelings: []
# Holdfast only. Alerts for missing samples and failing scrapes, and with storageTokenSecret
# for claims that are almost full. It needs serviceMonitor.enabled.
prometheusRule:
  enabled: false
  additionalLabels: {}
