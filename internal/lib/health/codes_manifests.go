package health

// Problems of the manifest directory and its charts.
const (
	// ClaimDeleting means that a claim is being deleted while a manifest's pod still uses it, so the pod loses its data when it stops.
	ClaimDeleting Code = "ClaimDeleting"
	// ClaimNotExpanded means that a claim is smaller than its StatefulSet's claim template and cannot be expanded.
	ClaimNotExpanded Code = "ClaimNotExpanded"
	// FieldContested means that a controller keeps changing a field that a manifest sets, and the node keeps changing it back.
	FieldContested Code = "FieldContested"
	// GitInProgress means that git is in the middle of a checkout, rebase or merge in the manifest directory, so nothing is pruned.
	GitInProgress Code = "GitInProgress"
	// IneffectiveField means that a manifest sets a field that has no effect.
	IneffectiveField Code = "IneffectiveField"
)
