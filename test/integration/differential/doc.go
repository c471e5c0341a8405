// Package differential runs the same pods under Holdfast's kubelet and upstream's, and compares the
// results: statuses, signals, what the pods see, stats, and the calls to CSI drivers. It holds only tests.
//
// To compare another behaviour of a pod, add a scenario to scenariocases_test.go, or a feature to the generator.
package differential
