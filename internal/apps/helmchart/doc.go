// Package helmchart reconciles Helm releases with the HelmChart and HelmChartConfig
// documents of the manifest directory, which have the format of k3s. The documents
// never reach the API.
//
// Helm is the stock program, and runs only for the length of one command. It does not wait for
// readiness: the caller checks and watches an upgrade, and chooses the [Goal]. Helm reaches the API
// through a proxy that passes its deletions to the applier, which retains claims, whatever they
// need, and the objects of other owners.
//
// The proxy exists because no option of Helm covers all that it deletes, adopts or replaces. With Helm's
// SDK those rules would still need the applier, and "holdfast helm" would still need the program.
//
// A release's missing object is created again. A hook outlives the agent, and blocks no later upgrade. A
// release retains its generated passwords, and a rollback retains what its upgrade has taken over. A
// removed release is uninstalled but retains its history, so the return of its document is a rollback
// without hooks.
//
// What is installed, and what has failed, is recorded in the metadata of the Secrets in which Helm stores
// each revision. So a restart runs no Helm command, and the records in a restored store match the objects
// in that store.
//
// # Trust
//
// The node acts on a revision as an administrator, but whoever may edit the release's namespace can write
// Secrets there. Three rules keep such a user from directing the node:
//
//   - The API labels each revision that a user other than an administrator writes; see package helmrecord.
//     Neither the node nor its Helm reads such a revision. Its release still owns objects in its namespace.
//   - The API lets only administrators add, change or delete the revisions of a release that the node manages.
//   - The node removes only the releases that its state file names.
//
// Digests of the node's own revisions would not do. They could not tell the owner's Helm commands from a
// user's, or bring back an overwritten revision. They would also disown every revision that an older
// release of Holdfast writes after a downgrade, and every revision that another tool restores. The label is
// stored with its revision, so no restore separates them. In exchange, whatever was written while a release
// before 0.10.0 served the API counts as an administrator's.
//
//	spec.go, check.go        the documents
//	goal.go, render.go       what the caller sets and reads; the objects of a version that is not applied
//	offline.go               the rendering of "holdfast check"; recordsize.go: the limit of a revision
//	ranges.go                ranges of versions, and their pins
//	revision.go, release.go  the record in the API, and the objects that it lists
//	untrusted.go, managed.go revisions that the node does not read; releases that it manages
//	plan.go                  the next step for a release, a pure function
//	controller.go            the loop; reconcile.go, state.go: when to take a step; report.go
//	queue.go, chartname.go   the steps that wait for other releases
//	operation.go             a step; fetch.go, lookup.go, values.go: its inputs; hooks.go: what its hooks leave
//	deploy.go                installations, upgrades and rollbacks
//	removal.go               removals, and the return of a document
//	takeover.go              objects that a rollback retains
//	writers.go               the default strategy of Deployments, and workloads that are being renamed or changed
//	passwords.go             passwords that a release retains; generated.go: how they are found
//	masking.go               the secrets that are masked in Helm's errors
//	objects.go               missing objects
//	helm.go, proxy.go        the process, and its access to the API; guard.go, claims.go: the rules there
//
// Run decides in one goroutine. It starts one more for each running step. While there are charts, it
// also starts one for each watch: of Secrets, and of each resource that a release has objects of.
package helmchart
