// Package helmchart reconciles Helm releases with the HelmChart and HelmChartConfig
// documents of the manifest directory, which have the format of k3s. The documents
// never reach the API.
//
// Helm is the stock program, and runs only for the length of one command. It reaches
// the API through a proxy that passes its deletions to the applier, which retains
// claims and whatever they need.
//
// The package has no state file. What is installed, and what has failed, is recorded
// in the metadata of the Secrets in which Helm stores each revision. So a restart runs
// no Helm, and a restored store brings its own truth.
//
//	spec.go, check.go   the documents
//	revision.go         the record in the API
//	plan.go             the next step for a release, a pure function
//	controller.go       when to take it
//	operation.go        the step as a Helm command; fetch.go, values.go: its inputs
//	upgrade.go          the checks before an upgrade, its trial, and the rule that protects data
//	prove.go            the rest of that trial, after Helm has ended
//	release.go          the objects and hooks of a revision; sweep.go: what an abandoned one leaves
//	helm.go, proxy.go   the process, and its access to the API
//
// Run decides in one goroutine. It starts one more for each running step, which starts another
// for the Helm command of an upgrade on trial, and one for a watch while there are charts.
package helmchart
