package helmchart

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// foreignObject matches the error with which Helm rejects an existing object. Helm returns it before it
// creates a revision, and names one object at a time.
var foreignObject = regexp.MustCompile(`(\w+) "([^"]+)" in namespace "([^"]*)" exists and cannot be imported`)

const (
	claimKind  = "PersistentVolumeClaim"
	skipSchema = "--skip-schema-validation"
)

// retainedKinds maps the kinds of the objects that outlive their release to their resources.
var retainedKinds = map[string]schema.GroupVersionResource{
	claimKind:                  corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims"),
	"PersistentVolume":         corev1.SchemeGroupVersion.WithResource("persistentvolumes"),
	"Secret":                   corev1.SchemeGroupVersion.WithResource("secrets"),
	"Namespace":                corev1.SchemeGroupVersion.WithResource("namespaces"),
	"CustomResourceDefinition": {Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"},
}

// helmAdopting runs a Helm command. If the chart has a claim that exists without an owner, such as a claim
// that was created to import data, the release adopts the claim and the command runs again. The release
// also adopts the objects that a removed release has left, as after a rename, and those of [Goal.Adopted].
// The command also runs again if it can only skip a schema.
func (o *operation) helmAdopting(ctx context.Context, args ...string) error {
	adopted := map[health.Object]bool{}
	for {
		cause := o.runHelm(ctx, args, (*exec.Cmd).Wait)
		printed, ok := errors.AsType[*commandError](cause)
		if ok && printed.hasRemoteSchema && !o.guard.hasRevision.Load() && !slices.Contains(args, skipSchema) {
			args = slices.Concat(args, []string{skipSchema, "--labels=" + schemaLabel + "=" + schemaSkipped})
			continue
		}
		if !ok || printed.foreign.Kind == "" {
			return cause
		}
		object := printed.foreign
		// Helm's error may quote the text of any user, so the guard must confirm the object.
		if adopted[object] || !o.guard.stoppedAt(object) {
			return cause
		}
		isAdopted, err := o.adopt(ctx, object)
		if err != nil {
			return err
		}
		if !isAdopted {
			return cause
		}
		adopted[object] = true
	}
}

// adopt marks an object as part of the release, if that is allowed. It reports whether it has done so.
func (o *operation) adopt(ctx context.Context, object health.Object) (bool, error) {
	for _, key := range o.goal.Adopted {
		if rollout.ObjectOf(key) == object {
			return true, o.cfg.Applier.GiveToRelease(ctx, key, "", o.release)
		}
	}

	resource, isRetained := retainedKinds[object.Kind]
	if !isRetained {
		return false, nil
	}
	obj, err := o.metadata.Resource(resource).Namespace(object.Namespace).Get(ctx, object.Name, metav1.GetOptions{})
	if err != nil {
		return false, fmt.Errorf("get %s: %w", object, err)
	}
	if obj.DeletionTimestamp != nil {
		return false, applier.TerminatingError(object.String())
	}

	release := applier.ReleaseOf(obj)
	hasOtherRelease := false
	if release.Name != "" && release != o.release {
		if hasOtherRelease, err = o.canOwn(ctx, release, obj.Namespace); err != nil {
			return false, err
		}
	}

	isDefined := slices.ContainsFunc(o.desired.Load().docs, func(d manifest.Document) bool { return rollout.ObjectOf(d.Key) == object })
	owner := ownerOf(obj, isDefined, hasOtherRelease)
	isOrphanOfRelease := owner == "" && release.Name != ""
	// Helm creates the namespace for the release's record, before it applies the chart's own definition of it.
	isOwnNamespace := owner == "" && o.chart.spec.CreateNamespace && object == health.Object{Kind: "Namespace", Name: o.release.Namespace}
	switch {
	case object.Kind != claimKind && !isOrphanOfRelease && !isOwnNamespace:
		// Any other object is adopted only if a removed release has left it.
		return false, nil
	case owner != "":
		return false, &fieldError{
			field:   "spec.takeOwnership",
			message: fmt.Sprintf("the chart has the claim %s/%s, which belongs to %s", object.Namespace, object.Name, owner),
			hint:    "give the chart's claim another name; or, if this release is to have that data, set the field to true",
		}
	}

	key := manifest.Key{Group: resource.Group, Kind: object.Kind, Namespace: object.Namespace, Name: object.Name}
	return true, o.cfg.Applier.GiveToRelease(ctx, key, obj.ResourceVersion, o.release)
}

// ownerOf describes the owner of an object, or returns "". isDefined is whether a file has the object, and
// hasOtherRelease whether the release in its annotations owns it. A removed release owns nothing, although the
// objects that it leaves have its annotations.
func ownerOf(obj metav1.Object, isDefined, hasOtherRelease bool) string {
	owners := obj.GetOwnerReferences()
	switch {
	case hasOtherRelease:
		return "release " + applier.ReleaseOf(obj).String()
	case len(owners) > 0:
		return owners[0].Kind + " " + owners[0].Name
	case isDefined:
		return "the manifest directory"
	default:
		return ""
	}
}
