package manifestdiff

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// NoteAdopted corrects the effects of the removals that delete nothing. adopted are the objects and charts that
// existed before their documents, and before are the applied documents.
func NoteAdopted(changes []Change, before []manifest.Document, adopted sets.Set[manifest.Key]) {
	removalOf := func(d manifest.Document) *Change {
		i := slices.IndexFunc(changes, func(c Change) bool { return c.Action == Remove && c.Object == d.Key.String() })
		if i < 0 {
			return nil
		}
		return &changes[i]
	}

	var kept []manifest.Document
	for _, d := range before {
		if c := removalOf(d); c != nil && adopted.Has(d.Key) {
			*c = Change{Action: Remove, Object: c.Object, Place: c.Place, Application: c.Application, Effect: adoptedEffect(d)}
			kept = append(kept, d)
		}
	}

	for _, d := range before {
		i := slices.IndexFunc(kept, func(user manifest.Document) bool { return applier.Uses(user.Object, d.Key) })
		if c := removalOf(d); i >= 0 && c != nil && !adopted.Has(d.Key) {
			*c = Change{Action: Remove, Object: c.Object, Place: c.Place, Application: c.Application, Effect: "it is kept while " + kept[i].Key.String() + " uses it"}
		}
	}
}

// adoptedEffect describes the removal of an adopted object's document, with the command that deletes the object.
func adoptedEffect(d manifest.Document) string {
	if helmchart.IsChart(d) {
		release := helmchart.Release(d)
		return fmt.Sprintf("release %s stays as it is, because it existed before its file; %q removes it, and erases the data of its claims",
			release, shellword.Command("holdfast helm uninstall", release.Name).Flag("-n", release.Namespace))
	}

	effect := "it stays as it is"
	if pod, _ := d.Pod(); pod != nil && d.Key.Kind != "PodTemplate" {
		effect += " and keeps running"
	}

	// The group tells a custom resource from a built-in kind of the same name.
	target := strings.ToLower(d.Key.Kind)
	if strings.Contains(d.Key.Group, ".") {
		target += "." + d.Key.Group
	}
	command := shellword.Command("holdfast kubectl delete", target, d.Key.Name)
	if d.Key.Namespace != "" {
		command = command.Flag("-n", d.Key.Namespace)
	}
	effect += fmt.Sprintf(", because it existed before its file; %q deletes it", command)

	switch d.Key.Kind {
	case "PersistentVolumeClaim", "PersistentVolume":
		effect += ", and may erase its data"
	case "Namespace", "CustomResourceDefinition":
		effect += " with all its objects, and may erase their data"
	}
	return effect
}
