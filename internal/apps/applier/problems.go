package applier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/rejection"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// immutable matches upstream's messages about fields that cannot be updated, and no name of an object.
var immutable = regexp.MustCompile(`(^| )immutable([^\w-]|$)|may not change once set|updates to statefulset spec|cannot change roleRef`)

// MentionsImmutable reports whether a message of the API server is about a field that cannot be updated.
func MentionsImmutable(message string) bool { return immutable.MatchString(message) }

// transient matches the messages of errors that say nothing about the object.
var transient = regexp.MustCompile(`failed calling webhook|conversion webhook for|currently unable to handle the request|` +
	`too many requests|the object has been modified|is being deleted|is being terminated|etcdserver:|no matches for kind`)

// IsTransient reports whether a message of the API server has a cause that may pass, such as an unreachable webhook.
func IsTransient(message string) bool { return transient.MatchString(message) }

// TerminatingError returns the error of a release that waits for the deletion of one of its objects. Only its message
// comes back from Helm, which [IsTransient] recognizes.
func TerminatingError(object string) error {
	return fmt.Errorf("%s is being deleted, and the release waits until it is gone; check its finalizers", object)
}

func isImmutable(err error) bool {
	return apierrors.IsInvalid(err) && immutable.MatchString(err.Error())
}

// problemsOf converts an apply error to one problem for each field that it names. live may be nil.
func (s session) problemsOf(ctx context.Context, key manifest.Key, d manifest.Document, live *object, err error) []manifest.Problem {
	if _, ok := errors.AsType[decryptionError](err); ok {
		return []manifest.Problem{d.Problem(manifest.ReasonDecryption, manifest.SOPSField, err.Error(), "")}
	}
	causes := []metav1.StatusCause{{Message: err.Error()}}
	if details := detailsOf(err); len(details.Causes) > 0 {
		causes = details.Causes
	}
	problems := make([]manifest.Problem, len(causes))
	for i, c := range causes {
		message := rejection.WithoutValues(c.Message)
		remedy := hint(key, err)
		if immutable.MatchString(message) {
			remedy = s.recreateHint(ctx, key, live)
		}
		problems[i] = d.Problem(manifest.ReasonNotApplied, c.Field, "rejected by the API server: "+message, remedy)
	}
	return problems
}

func detailsOf(err error) metav1.StatusDetails {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.ErrStatus.Details != nil {
		return *status.ErrStatus.Details
	}
	return metav1.StatusDetails{}
}

// hint returns the remedy for an apply error.
func hint(key manifest.Key, err error) shellword.Remedy {
	switch {
	case errors.Is(err, errDeleting) && kindOf(key) == claimKind:
		return "its data is deleted then, unless the reclaim policy of its volume is Retain"
	case errors.Is(err, errDeleting) && kindOf(key) == namespaceKind, apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return "it is applied once the namespace has been created again; the data of the namespace's claims is erased before that, unless their reclaim policy is Retain"
	case errors.Is(err, errDeleting):
		return ""
	case apierrors.IsNotFound(err) && detailsOf(err).Kind == "namespaces":
		return "add a Namespace document of that name"
	case kindOf(key) == claimKind && strings.Contains(err.Error(), "can not be less than"):
		return `a claim cannot shrink: put its former size back, which "holdfast kubectl get pvc" shows`
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err):
		return "fix the document"
	default:
		return "retrying"
	}
}

// recreateHint returns the remedy for the edit of an immutable field.
func (s session) recreateHint(ctx context.Context, key manifest.Key, live *object) shellword.Remedy {
	if kindOf(key) == claimKind {
		claim, err := s.typed.CoreV1().PersistentVolumeClaims(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
		if err == nil && claim.Spec.VolumeName == "" {
			remove := shellword.Command("holdfast kubectl delete pvc", key.Name).Flag("-n", key.Namespace)
			return shellword.Remedyf("the claim has no volume yet, so run %q, and it is created again", remove)
		}
	}
	switch kindOf(key) {
	case claimKind:
		return "undo the edit, or also give the claim a new name, and the node then offers to move its data; " +
			"deleting the claim instead erases its data, unless the reclaim policy is Retain"
	case volumeKind:
		return "undo the edit; deleting the claim instead erases its data, unless the reclaim policy is Retain"
	case crdKind:
		return "undo the edit; deleting the definition instead deletes its objects, and erases the data of their claims"
	}
	if live != nil {
		if claims, err := s.descendantsOf(key, live).find(ctx, live.Namespace, claimKind); len(claims) > 0 || err != nil {
			return "undo the edit, or move the file out of the directory for a few seconds so that the object is created again; " +
				"deleting it with kubectl instead erases the data of its claims"
		}
	}
	return "undo the edit, or delete the object so that it is created again"
}

func unservedKind(d manifest.Document) manifest.Problem {
	message := fmt.Sprintf("the API server does not serve kind %q of %q", d.GVK.Kind, d.GVK.GroupVersion())
	hint := cmp.Or(apikinds.FluxRemedy(d), "install its CustomResourceDefinition; the document is applied then")
	return d.Problem(manifest.ReasonUnsupported, "kind", message, hint)
}
