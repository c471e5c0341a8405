// Package upstream pins the Kubernetes test suites that build.sh compiles, with
// Ginkgo and the binaries of the test images.
package upstream

import (
	_ "k8s.io/kubernetes/test/e2e"
	_ "k8s.io/kubernetes/test/e2e_node"
)
