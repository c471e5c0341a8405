// Package serviceproxy routes the traffic of Services on a standalone node.
//
// It does the work of kube-proxy with kube-proxy's change trackers, but writes
// iptables chains that carry the instance's ID and uses no packet mark, so other
// instances, Docker and other clusters on the host keep working. The rules live in
// the kernel: traffic flows while the agent is stopped, until Remove deletes them.
//
// Each Service port has a nat chain that picks an endpoint. Shared chains, drawn in
// rules.go, lead to it from the cluster IP, external IPs and host ports. A sync
// rewrites only the chains whose content changed.
//
// A route sends the Service range to the pods' bridge. It lets a host without a
// default route reach Services, keeps their packets off the uplink, and shows other
// software that the range is taken. If the host already uses part of the range, the
// proxy adds no route and translates cluster IPs only for the node's own pods.
//
// Which Service gets a port of the host is decided in bindings.go, and recorded in package portregistry.
// limits.go has the rules for namespaces with limited users.
//
// A Proxy serves one IP family; a dual-stack node has two.
//
// Besides its watcher of the host's network, Run has two goroutines. The sync loop
// alone touches the kernel. The status loop alone writes to the API. The sync loop
// reads from it only before a Service gets a port of the host, so a slow API delays a rule by two seconds at most.
// A slow resolver can add two more, while a limited namespace has the port number of a server in the node's settings.
package serviceproxy
