conditions:
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: no pod sandbox exists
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
  message: 'containers with unready status: [b a]'
  observedGeneration: 3
  reason: ContainersNotReady
  status: "False"
  type: Ready
- lastProbeTime: null
  lastTransitionTime: "2026-03-01T12:00:00Z"
  message: 'containers with unready status: [b a]'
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
      reason: ContainerCreating
- image: img:b
  imageID: ""
  lastState: {}
  name: b
  ready: false
  restartCount: 0
  started: false
  state:
    waiting:
      reason: ContainerCreating
hostIP: 192.0.2.1
hostIPs:
- ip: 192.0.2.1
- ip: 2001:db8::1
observedGeneration: 3
phase: Pending
qosClass: BestEffort
resources: {}
startTime: "2026-03-01T12:00:00Z"
