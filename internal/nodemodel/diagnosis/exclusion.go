package diagnosis

import (
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// IgnoredExclusion returns a warning, without an object, if the annotations of a pod or a pod template list paths for
// backups to omit. Only a claim can do that. prefix is the path of the template, as in "spec.template.".
func IgnoredExclusion(annotations map[string]string, prefix string) (_ health.Problem, found bool) {
	if _, ok := annotations[wellknown.BackupExcludePaths]; !ok {
		return health.Problem{}, false
	}
	return health.Problem{
		Code:     health.IneffectiveField,
		Severity: health.Warning,
		Field:    prefix + "metadata.annotations[" + wellknown.BackupExcludePaths + "]",
		Message:  "it has no effect on a pod, so backups include these paths",
		Hint:     "list the path in backups.paths of the node's configuration, as /srv/media/cache: exclude; for a path in a claim, annotate the claim",
	}, true
}
