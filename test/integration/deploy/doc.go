// Package deploy tests what is in deploy/ and what "make images" builds: the charts by
// the real Helm, the bases by kubectl, and the images as pods on a Holdfast node that
// is joined to a real control plane. TestOperator runs the commands of docs/cluster there.
//
// No test can pull upstream's images. A cluster "that ran upstream's" is its objects,
// restated in testdata/upstream, and the volumes that it would have made.
package deploy
