// Package conformance runs Kubernetes test suites against Holdfast and compares
// the results with checked-in tables that list each test's expected result:
//
//   - the node suite (test/e2e_node), in tests.tsv;
//   - the cluster suite (the [Conformance] tests of test/e2e), in cluster.tsv;
//   - the kubeadm suite (the same tests on a cluster of two nodes), in kubeadm.tsv;
//   - the NetworkPolicy suite (its [Feature:NetworkPolicy] tests), in netpol.tsv;
//   - the storage suite (its tests of local volumes and of external drivers), in storage.tsv.
//
// It builds the suites' images from local binaries and serves them from a local
// registry, so a run needs no network. See test/conformance/README.md for usage.
package conformance
