// Package version identifies the build.
package version

// Version is a semantic version. The Makefile has the linker replace it by the tag, or add the commit.
var Version = "v0.13.0-dev"

// Kubernetes is the version of the linked Kubernetes API and libraries.
const Kubernetes = "v1.37.4"
