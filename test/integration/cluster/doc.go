// Package cluster tests a whole cluster on one host: a real control plane, and nodes that each have
// their own network namespace, a private containerd and a built binary, `holdfast kubelet` or
// `holdfast-kubelet`, with a configuration file such as a user would write.
package cluster
