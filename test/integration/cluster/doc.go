// Package cluster tests a whole cluster on one host. The real kubeadm sets up a control plane and two
// nodes, which run `holdfast kubelet` and `holdfast-kubelet` under the unit that Holdfast ships.
package cluster
