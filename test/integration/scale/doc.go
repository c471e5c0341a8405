// Package scale tests what the kubelet, the provisioner, node cleanup and the metrics server ask of a
// real control plane. It runs the programs in bin/, each behind a proxy of package apimeter. The kubelet uses
// the fake runtime, and the metrics server scrapes no node.
//
// With -v the test prints the figures of docs/cluster/large-clusters.md.
package scale
