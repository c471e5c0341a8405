package manifestdiff

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// NoteRestarts adds to the change of each ConfigMap and Secret which pods it replaces.
func NoteRestarts(changes []Change, edit rollout.Edit) {
	for _, d := range edit.Affected() {
		for _, key := range edit.RestartCauses(d) {
			if i := slices.IndexFunc(changes, func(c Change) bool { return c.Object == key.String() }); i >= 0 {
				changes[i].Note("the pods of " + d.Key.String() + " are replaced")
				changes[i].stopPods(d)
			}
		}
	}
}
