package applier

import (
	"errors"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// immutable matches upstream's messages about fields that cannot be updated.
var immutable = regexp.MustCompile(`immutable|may not change once set|updates to statefulset spec|cannot change roleRef`)

// problemsOf converts an apply error to one problem for each field that it names.
func problemsOf(d manifest.Document, err error) []manifest.Problem {
	causes := []metav1.StatusCause{{Message: err.Error()}}
	if details := detailsOf(err); len(details.Causes) > 0 {
		causes = details.Causes
	}
	problems := make([]manifest.Problem, len(causes))
	for i, c := range causes {
		// Some messages continue with a diff of the whole object.
		message, _, _ := strings.Cut(c.Message, "\n")
		problems[i] = d.Problem(manifest.ReasonNotApplied, c.Field, "rejected by the API server: "+message, hint(d, err, message))
	}
	return problems
}

func detailsOf(err error) metav1.StatusDetails {
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.ErrStatus.Details != nil {
		return *status.ErrStatus.Details
	}
	return metav1.StatusDetails{}
}

// hint returns the remedy for one message of an apply error.
func hint(d manifest.Document, err error, message string) string {
	switch {
	case errors.Is(err, errDeleting):
		return ""
	case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return "it is applied once the namespace has been created again"
	case immutable.MatchString(message):
		remedy := "undo the edit, or delete the object so that it is created again"
		if kind := kindOf(d.Key); kind == claimKind || kind == volumeKind {
			remedy += ", which may delete its data depending on the reclaim policy"
		}
		return remedy
	case apierrors.IsNotFound(err) && detailsOf(err).Kind == "namespaces":
		return "add a Namespace document of that name"
	case apierrors.IsForbidden(err), apierrors.IsInvalid(err), apierrors.IsBadRequest(err):
		return "fix the document"
	default:
		return "retrying"
	}
}
