package preflight

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// checkObjects holds an edit whose objects the API would reject.
func (r *run) checkObjects(ctx context.Context) error {
	rejections, err := r.DryRun(ctx, r.Written())
	if err != nil {
		return err
	}
	for _, rejection := range slices.Concat(rejections, r.grownTemplates()) {
		r.addRejection(rejection)
	}
	return nil
}

// addRejection adds the result of a dry run, unless the real request may fare better.
func (r *run) addRejection(rejection applier.Rejection) {
	key, message := rejection.Key, rejection.Problems[0].Message
	_, exists := r.snapshot.Replicas(key)

	switch {
	case rejection.Immutable && rollout.IsJob(key) && exists:
		r.found.Replaced = append(r.found.Replaced, key)
		if r.snapshot.IsWorking(key) {
			d, _ := rollout.Find(r.After, key)
			r.hold(d, "", "the Job is replaced once it has finished", "wait, or give the new Job another name")
		}
	case rejection.Immutable && r.Opaque:
		// Charts have hooks that delete such objects.
	case rejection.Immutable:
		r.found.immutable = append(r.found.immutable, rejection)
	case key.Kind == "Service" && strings.Contains(message, "already allocated") && r.freesAddress(key):
		for _, d := range r.Removed() {
			if d.Key.Kind == "Service" {
				r.found.Replaced = append(r.found.Replaced, d.Key)
			}
		}
	case r.Rendered.Has(key) && !applier.IsTransient(message):
		// Helm merges fields in another way than the dry run.
	case !r.mayResolve(rejection):
		r.found.holds = append(r.found.holds, rejection.Problems...)
	}
}

// freesAddress reports whether the edit changes or removes another Service.
func (r *run) freesAddress(service manifest.Key) bool {
	return slices.ContainsFunc(r.Before, func(old manifest.Document) bool {
		d, _ := rollout.Find(r.After, old.Key)
		return old.Key.Kind == "Service" && old.Key != service && !bytes.Equal(d.Written, old.Written)
	})
}

// mayResolve reports whether a document may be rejected only because a dry run applies none of the
// edit's other documents.
func (r *run) mayResolve(rejection applier.Rejection) bool {
	problem := rejection.Problems[0]
	lacksNamespace := strings.Contains(problem.Message, fmt.Sprintf("namespaces %q not found", rejection.Key.Namespace))
	if r.Opaque && (lacksNamespace || problem.Reason == manifest.ReasonUnsupported) {
		return true
	}
	// The edit may be what repairs the application's own webhook.
	if applier.IsTransient(problem.Message) && len(r.Affected()) > 0 && slices.ContainsFunc(r.Before, rollout.IsAdmissionRule) {
		return true
	}

	return r.changes(func(d manifest.Document) bool {
		switch {
		case d.Key == rejection.Key:
			return false
		case d.Key.Kind == "Namespace":
			return lacksNamespace && d.Key.Name == rejection.Key.Namespace
		case d.Key.Kind == "CustomResourceDefinition":
			return strings.HasSuffix(d.Key.Name, "."+rejection.Key.Group)
		case d.Key.Kind == "StorageClass":
			return rejection.Key.Kind == "PersistentVolumeClaim"
		default:
			return rollout.IsAdmissionRule(d)
		}
	})
}

// checkReferences holds an edit after which pods, in any application, would not find an object or a key.
func (r *run) checkReferences(ctx context.Context) error {
	for _, effect := range r.Effects() {
		if !r.snapshot.WouldRun(effect.Document) {
			continue
		}
		if err := r.checkReferencesOf(ctx, effect); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) checkReferencesOf(ctx context.Context, effect rollout.Effect) error {
	contents := map[manifest.Key]rollout.Data{} // what has been read from the API
	for _, n := range rollout.ReferencesOf(effect.Document) {
		live, isRead := contents[n.Object]
		if !isRead {
			var err error
			if live, err = r.Cluster.Data(ctx, n.Object); err != nil {
				return err
			}
			contents[n.Object] = live
		}

		cause := live.After(rollout.Edit{After: r.Expected}, n.Object).After(r.Edit, n.Object).Lacks(n)
		old, wasDefined := rollout.Find(r.Before, n.Object)
		definition, isDefined := rollout.Find(r.After, n.Object)
		switch {
		case cause == "":
		case !effect.Replaces && live.Lacks(n) != "":
			// What running pods already lack matters only if the edit replaces them.
		case !isDefined && r.mayProduce(n.Object):
		case !isDefined && !wasDefined:
			r.hold(effect.Document, n.Field, cause, "correct the reference, or create the object; if the edit itself creates it, "+skipChecks)
		case !effect.Foreign:
			r.hold(effect.Document, n.Field, "after the edit, "+cause, "put it back, or correct the reference")
		case isDefined:
			r.hold(definition, "data", fmt.Sprintf("it has no key %q, which %s needs", n.Key, effect.Document.Key), "add the key, or correct the reference")
		default:
			r.hold(old, "", fmt.Sprintf("the edit removes it, but %s needs it", effect.Document.Key), "put it back, or correct the reference")
		}
	}
	return nil
}

// skipChecks is the remedy for a hold that the owner does not want.
const skipChecks = "add the annotation " + rollout.PreflightAnnotation + `: "false" for this edit, and remove it afterwards, because it turns all checks off`

// mayProduce reports whether the edit may create an object that it does not define. A custom resource names
// its product, as a Certificate does its Secret, or the product is named after the resource.
func (r *run) mayProduce(object manifest.Key) bool {
	return r.Opaque || slices.ContainsFunc(r.Written(), func(c manifest.Edit) bool {
		names := bytes.Contains(c.New.Written, []byte(strconv.Quote(object.Name)))
		return rollout.IsCustom(c.New) && (names || strings.HasPrefix(object.Name, c.New.Key.Name+"-"))
	})
}
