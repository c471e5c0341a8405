// Package scale tests what the kubelet, the provisioner, node cleanup and the metrics server ask of a
// real control plane. It runs the programs in bin/, each behind a proxy of package apimeter. The kubelets use
// the fake runtime, and the metrics server scrapes no node.
//
// "bench/run requests" compares them with upstream's programs.
package scale
