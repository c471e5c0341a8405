conditions:
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: PodReadyToStartContainers
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: Initialized
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: Ready
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: ContainersReady
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: PodScheduled
containerStatuses:
- containerID: containerd://a-0
  image: img:a
  imageID: sha256:a
  lastState: {}
  name: a
  ready: true
  resources: {}
  restartCount: 0
  started: true
  state:
    running:
      startedAt: "2026-03-01T11:59:10Z"
- containerID: containerd://b-0
  image: img:b
  imageID: sha256:b
  lastState: {}
  name: b
  ready: true
  resources: {}
  restartCount: 0
  started: true
  state:
    running:
      startedAt: "2026-03-01T11:59:10Z"
hostIP: 192.0.2.1
hostIPs:
- ip: 192.0.2.1
- ip: 2001:db8::1
observedGeneration: 3
phase: Running
podIP: 10.1.0.7
podIPs:
- ip: 10.1.0.7
qosClass: BestEffort
resources: {}
startTime: "2026-03-01T12:00:00Z"
