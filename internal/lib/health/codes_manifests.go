package health

// Problems of the manifest directory and its charts.
const (
	// ClaimDeleting means that a claim is being deleted while a pod still uses it, so the pod loses its data when it stops.
	ClaimDeleting Code = "ClaimDeleting"
	// ClaimNotExpanded means that a claim is smaller than its StatefulSet's claim template and cannot be expanded.
	ClaimNotExpanded Code = "ClaimNotExpanded"
	// FieldContested means that a controller keeps changing a field that a manifest sets, and the node keeps changing it back.
	FieldContested Code = "FieldContested"
	// GitInProgress means that git is in the middle of a checkout, rebase or merge in the manifest directory, so nothing is pruned.
	GitInProgress Code = "GitInProgress"
	// HelmChartNotRendered means that "holdfast check" cannot tell whether a local chart renders, because that depends on the node, or because Helm cannot run.
	HelmChartNotRendered Code = "HelmChartNotRendered"
	// HelmObjectMissing means that an object of a Helm release does not exist, and the node cannot or may not create it again.
	HelmObjectMissing Code = "HelmObjectMissing"
	// HelmReleaseBusy means that the release of a HelmChart waits for another release, or for a Helm command that the node did not start.
	HelmReleaseBusy Code = "HelmReleaseBusy"
	// HelmReleaseFailed means that the release of a HelmChart cannot be installed, upgraded or removed.
	HelmReleaseFailed Code = "HelmReleaseFailed"
	// HelmRemovalPending means that the file of a chart is gone, and its release, whose removal cannot be undone, is uninstalled unless the file returns within five minutes.
	HelmRemovalPending Code = "HelmRemovalPending"
	// HelmSchemaSkipped means that the values of a chart are not checked against one of its schemas, because that schema refers to a remote one.
	HelmSchemaSkipped Code = "HelmSchemaSkipped"
	// IneffectiveField means that a manifest sets a field that has no effect.
	IneffectiveField Code = "IneffectiveField"
	// ManifestSuspicious means that "holdfast check" has found a manifest that is valid, but probably a mistake.
	ManifestSuspicious Code = "ManifestSuspicious"
	// PruneFailed means that an object is no longer in the manifests, but the node cannot delete it.
	PruneFailed Code = "PruneFailed"
	// RolledBack means that an edit has failed or you have rolled it back, and the node runs an earlier revision of the application instead.
	RolledBack Code = "RolledBack"
	// RolloutFailed means that an edit does not work and is not rolled back, usually because it may have changed data.
	RolloutFailed Code = "RolloutFailed"
	// UpdateFailed means that the last "holdfast update" of an application has failed, so the application keeps its old images.
	UpdateFailed Code = "UpdateFailed"
	// SecretFileReadable means that every user of the host can read a file that contains a Secret in plain text.
	SecretFileReadable Code = "SecretFileReadable"
	// StaticPodNotStopped means that an application is stopped, but a static pod in its files or on its claims is not.
	StaticPodNotStopped Code = "StaticPodNotStopped"
)
