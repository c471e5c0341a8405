// Package critest is the contract suite for container runtimes. It checks the guarantees of package
// cri against the fake in package crifake, the bundled containerd and Debian's containerd 1.6. Each
// real runtime is started for the test, with its own directories.
//
// Other tests may rely on the fake for every behaviour that is tested here.
package critest
