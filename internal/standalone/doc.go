// Package standalone wires and runs a whole node, `holdfast up`: the private container runtime, the
// embedded API, the manifest sources, the kubelet, the provisioner and the metrics server.
//
// The node's address is the gateway of the pod bridge, because that address exists offline, does not
// change with the uplink, and is reachable from pods. An external runtime has no such bridge, so the node
// then uses the uplink's address.
//
// An agent that exits leaves its pods, containerd, the DNS server and the rules of Services in
// place, and adopts them at the next start. Only `holdfast down` and the host's shutdown stop pods.
//
// Start with node.go, which creates the node's groups of components and lists them in start order.
// Each group has a file and is complete when its constructor returns. agent.go is the process
// around the node. Applications, backups and networking are in internal/apps, internal/backup and
// internal/network, and the root directory, the settings and the status report in internal/nodemodel.
// The directories here are:
//
//	lastgood       the fallback to the last good settings
//	upgrade        holdfast install, and the fallback to the last good programs
//	supervisor     starting, replacing and stopping the agent from another process
//	serving        the listeners and TLS of the API and the kubelet
//	monitor        the list of problems, its history and notifications
//	inspect        reports that need no running node: check, diff, doctor
//	clusterexport  holdfast export
//	encryption     encryption at rest and its keys
//	hiddentrash    the mounts that hide replaced data from containers
//	oneshot        holdfast run
//	teardown       holdfast down and uninstall
package standalone
