package applier

import (
	"cmp"
	"fmt"
	"time"

	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// contestedAfter is the number of reverts in a row that cause a warning.
const contestedAfter = 3

// A contest is a field that another client changed and the Applier reverted. It is zero if no field was
// reverted.
type contest struct {
	// field is the path of the field, as package fieldpath prints it.
	field string
	// manager is the field manager that had set the field, or "" if the field had been removed.
	manager string
}

// findContest returns the first field that Manager has regained by an apply. before is the object before
// the apply, and ownedAfter is the result of ownedFields after it.
func findContest(before *object, ownedAfter string) contest {
	ownedBefore := parseFields(ownedFields(before))
	regained := parseFields(ownedAfter).Difference(ownedBefore)

	var first contest
	for path := range regained.Leaves().All() {
		if first.field == "" {
			first = contest{path.String(), otherManager(before, path)}
		}
	}
	return first
}

// otherManager returns a field manager besides Manager that owns a field, or "".
func otherManager(obj *object, path fieldpath.Path) string {
	for _, m := range obj.ManagedFields {
		if m.Manager != Manager && m.FieldsV1 != nil && parseFields(m.FieldsV1.GetRawString()).Has(path) {
			return m.Manager
		}
	}
	return ""
}

// revertWindow is the longest time between two reverts in a row.
func (a *Applier) revertWindow() time.Duration { return 3 * a.cfg.MaxRetry }

// warnContested warns for as long as the reverts of a document's object continue.
func (r *round) warnContested(key manifest.Key, d manifest.Document) {
	last := r.applied[key]
	left := r.revertWindow() - time.Since(last.at)
	isContested := last.reverts >= contestedAfter && last.contest.field != ""
	if !isContested || left <= 0 {
		return
	}
	r.wakeAfter(left)

	field := documentPath(d, last.contest.field)
	client := cmp.Or(last.contest.manager, "another client")
	message := fmt.Sprintf("%s keeps changing this field, and the manifest keeps changing it back", client)
	const remedy = "remove the field from the manifest to leave it to that client"
	r.warnings = append(r.warnings, d.Warning(health.FieldContested, field, message, remedy))
}
