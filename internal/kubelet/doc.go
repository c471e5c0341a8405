// Package kubelet assembles the node agent, which runs the pods of its sources on a CRI runtime and
// reports their status to the API server.
//
// This package only constructs and connects components; the logic lives in its subdirectories.
//
// # Data flow
//
// The sync loop compares the desired state with the observed state. One worker per pod then acts
// on the difference.
//
//	manifests   manifest URL   API server
//	    └────────────┼────────────┘
//	                 ▼
//	             podconfig                      statuscache ◄────────────┐
//	                 │ desired state                 │ observed state    │ relist
//	                 └─────────► pods/syncloop ◄─────┘                   │
//	                                   │                                 │
//	                                   ▼                                 │
//	                            pods/podworker                           │
//	                                   │                                 │
//	                                   ▼                                 │
//	volumes, resources, images ◄─ pods/podsync ─► cri ─► container runtime
//	                                   │
//	                                   ▼
//	                            pods/podstatus ─► API server
//
// # Directories
//
// Open pods/syncloop first, then follow the arrows.
//
//	podconfig      turns manifests and API pods into ADD, UPDATE and REMOVE operations
//	statuscache    relists the runtime, caches pod statuses and emits lifecycle events
//	pods           admits, starts, probes and terminates pods, and reports their status
//	volumes        mounts, expands and unmounts volumes, including CSI
//	resources      manages cgroups, devices, user namespaces and eviction
//	images         provides pull credentials and collects unused images
//	analyzer       measures the usage of the node, its pods and their volumes
//	node           maintains the Node and its Lease, and handles host shutdown
//	server         serves the kubelet's HTTP API: logs, exec, port forwarding, metrics
//	cri            is the client of the container runtime
//	kubeletconfig  loads and validates a KubeletConfiguration
//	model          contains the types and pure functions that the others share
//
// # This package
//
// kubelet.go lists the groups of components in dependency order, and then the components in start
// order. Each group has a file with its constructor. cycles.go contains the few values through which a
// component calls one that is constructed after it.
package kubelet
