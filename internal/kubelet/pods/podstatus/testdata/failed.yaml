conditions:
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: pod sandbox is not ready
  observedGeneration: 3
  reason: PodSandboxNotReady
  status: "False"
  type: PodReadyToStartContainers
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  status: "True"
  type: Initialized
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  reason: PodFailed
  status: "False"
  type: Ready
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  observedGeneration: 3
  reason: PodFailed
  status: "False"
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
  ready: false
  resources: {}
  restartCount: 0
  started: false
  state:
    terminated:
      containerID: containerd://a-0
      exitCode: 3
      finishedAt: "2026-03-01T11:59:59Z"
      message: it broke
      reason: Error
      startedAt: "2026-03-01T11:59:10Z"
- containerID: containerd://b-0
  image: img:b
  imageID: sha256:b
  lastState: {}
  name: b
  ready: false
  resources: {}
  restartCount: 0
  started: false
  state:
    terminated:
      containerID: containerd://b-0
      exitCode: 0
      finishedAt: "2026-03-01T11:59:59Z"
      reason: Completed
      startedAt: "2026-03-01T11:59:10Z"
hostIP: 192.0.2.1
hostIPs:
- ip: 192.0.2.1
- ip: 2001:db8::1
observedGeneration: 3
phase: Failed
qosClass: BestEffort
resources: {}
startTime: "2026-03-01T12:00:00Z"
