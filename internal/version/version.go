// Package version identifies the build.
package version

// Version is set by the linker; see the Makefile.
var Version = "unknown"

// Kubernetes is the version of the linked Kubernetes API and libraries.
const Kubernetes = "v1.37.2"
