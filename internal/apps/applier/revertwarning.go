package applier

import (
	"cmp"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// RevertWarning returns the warning for another client's write that the Applier is going to undo, or "". updated is
// nil for a deletion. It is safe for concurrent use.
func (a *Applier) RevertWarning(resource schema.GroupResource, fieldManager string, old, updated metav1.Object) string {
	last, owned := a.progress.Load(), ownedFields(old)
	if last == nil || fieldManager == Manager || owned == "" || (updated != nil && ownedFields(updated) == owned) {
		return ""
	}
	key := manifest.Key{Group: resource.Group, Kind: last.catalog.kindOf(resource), Namespace: old.GetNamespace(), Name: old.GetName()}
	d, isDefined := last.documents[key]
	desired := a.desired.Load() // A pause counts before the next reconcile.
	if !isDefined || desired.Frozen.Has(d.Key) {
		return ""
	}

	pause := shellword.Command("holdfast pause", cmp.Or(desired.Applications[d.Key], "APP"))
	switch {
	case updated == nil && (kindOf(key) == jobKind || storesData(kindOf(key))):
		return "" // Deleting these is the way to run a Job again, and to start over with empty data.
	case updated == nil:
		return fmt.Sprintf("%s defines %s, so the node creates it again: remove it from the file, or run %q first", d.File, key, pause)
	case regains(key, d, parseFields(owned).Difference(parseFields(ownedFields(updated))), last.autoscaled[key]):
		return fmt.Sprintf("%s defines %s, so the node reverts this change: edit the file, or run %q first", d.File, key, pause)
	default:
		return ""
	}
}

// regains reports whether the next apply of a document takes back one of the fields that Manager has lost.
func regains(key manifest.Key, d manifest.Document, lost *fieldpath.Set, isAutoscaled bool) bool {
	obj, err := configuration(key, d, LabelValue)
	if err != nil {
		return false // The apply fails too.
	}
	if replicas, isSet, _ := unstructured.NestedInt64(obj.Object, "spec", "replicas"); isAutoscaled && (!isSet || replicas > 0) {
		lost = lost.Difference(fieldpath.NewSet(fieldpath.MakePathOrDie("spec", "replicas")))
	}

	// A loop over Set.All must not end early, because that iterator continues regardless.
	isRegained := false
	lost.Leaves().Iterate(func(path fieldpath.Path) {
		f, found := findField(obj.Object, path)
		isRegained = isRegained || !found || !f.isPlaceholder(d)
	})
	return isRegained
}
