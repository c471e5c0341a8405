// Package differential runs the same pods under Holdfast's kubelet and upstream's, and compares the
// stats that the two serve, and what the pods see. It holds only tests.
package differential
