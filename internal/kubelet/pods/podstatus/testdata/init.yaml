conditions:
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: PodReadyToStartContainers
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: 'containers with incomplete status: [j]'
  observedGeneration: 3
  reason: ContainersNotInitialized
  status: "False"
  type: Initialized
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: 'containers with unready status: [a]'
  observedGeneration: 3
  reason: ContainersNotReady
  status: "False"
  type: Ready
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: 'containers with unready status: [a]'
  observedGeneration: 3
  reason: ContainersNotReady
  status: "False"
  type: ContainersReady
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: PodScheduled
containerStatuses:
- image: img:a
  imageID: ""
  lastState: {}
  name: a
  ready: false
  restartCount: 0
  started: false
  state:
    waiting:
      reason: PodInitializing
hostIP: 192.0.2.1
hostIPs:
- ip: 192.0.2.1
- ip: 2001:db8::1
initContainerStatuses:
- containerID: containerd://i-0
  image: img:i
  imageID: sha256:i
  lastState: {}
  name: i
  ready: true
  resources: {}
  restartCount: 0
  started: false
  state:
    terminated:
      containerID: containerd://i-0
      exitCode: 0
      finishedAt: "2026-03-01T11:59:59Z"
      reason: Completed
      startedAt: "2026-03-01T11:59:10Z"
- containerID: containerd://j-0
  image: img:j
  imageID: sha256:j
  lastState: {}
  name: j
  ready: false
  resources: {}
  restartCount: 0
  started: true
  state:
    running:
      startedAt: "2026-03-01T11:59:10Z"
observedGeneration: 3
phase: Pending
podIP: 10.1.0.7
podIPs:
- ip: 10.1.0.7
qosClass: BestEffort
resources: {}
startTime: "2026-03-01T12:00:00Z"
