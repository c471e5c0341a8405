// Package differential runs the same pods under Holdfast's kubelet and upstream's, and compares the
// stats that the two serve. It holds only tests.
package differential
