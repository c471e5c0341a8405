package rollout

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

const (
	// PolicyAnnotation sets a [Policy]. On any document, it applies to the whole application.
	PolicyAnnotation = "holdfast.dev/rollback"
	// PreflightAnnotation is "false" on any document of an application whose edits are applied unchecked.
	PreflightAnnotation = "holdfast.dev/preflight"
	// WaitAnnotation is "false" on any document of an application whose workloads need not become ready.
	WaitAnnotation = "holdfast.dev/wait"
	// RetryAnnotation has no meaning, so a change of its value is an edit that changes nothing else.
	RetryAnnotation = "holdfast.dev/retry"
	// WithoutDataAnnotation is "holdfast start --without-data" for the edit that gives it a new value.
	WithoutDataAnnotation = "holdfast.dev/without-data"
	// DeadlineAnnotation sets the progress deadline of a workload, as a duration.
	DeadlineAnnotation = "holdfast.dev/progress-deadline"
	// RestartAnnotation is "true" on a workload whose pods are replaced when a ConfigMap or Secret
	// that they use changes in any way, and "false" if not even an edit of the sources replaces them.
	RestartAnnotation = "holdfast.dev/restart-on-change"
)

// A Policy says when a failed rollout is rolled back without the operator.
type Policy string

// The policies.
const (
	// IfSafe rolls back unless the new version may have changed data.
	IfSafe Policy = ""
	// Always rolls back even if the new version may have changed data.
	Always Policy = "always"
	// Never leaves every rollback to the operator.
	Never Policy = "never"
)

// PolicyOf returns the policy of an application's documents. If they disagree, Never wins.
func PolicyOf(docs []manifest.Document) Policy {
	for _, policy := range []Policy{Never, Always} {
		if anyAnnotated(docs, PolicyAnnotation, string(policy)) {
			return policy
		}
	}
	return IfSafe
}

// SkipsPreflight reports whether one of the documents turns the checks before an edit off.
func SkipsPreflight(docs []manifest.Document) bool {
	return anyAnnotated(docs, PreflightAnnotation, "false")
}

// Waits reports whether the workloads of an application's documents must become ready.
func Waits(docs []manifest.Document) bool { return !anyAnnotated(docs, WaitAnnotation, "false") }

// RestartsOnChange reports whether a document is a workload with [RestartAnnotation].
func RestartsOnChange(d manifest.Document) bool {
	return IsLongRunning(d.Key) && d.Meta().GetAnnotations()[RestartAnnotation] == "true"
}

// HasNewValue reports whether one of some documents gives an annotation a value that none of the earlier documents
// has. Those need not be parsed.
func HasNewValue(annotation string, docs, earlier []manifest.Document) bool {
	return slices.ContainsFunc(docs, func(d manifest.Document) bool {
		value := d.Meta().GetAnnotations()[annotation]
		return value != "" && !slices.ContainsFunc(earlier, func(old manifest.Document) bool {
			var obj metav1.PartialObjectMetadata
			return json.Unmarshal(old.Written, &obj) == nil && obj.Annotations[annotation] == value
		})
	})
}

func anyAnnotated(docs []manifest.Document, name, value string) bool {
	return slices.ContainsFunc(docs, func(d manifest.Document) bool { return d.Meta().GetAnnotations()[name] == value })
}

// CheckAnnotations returns the problems of a document's annotations of this package.
func CheckAnnotations(d manifest.Document) []manifest.Problem {
	var problems []manifest.Problem
	for _, a := range []struct {
		name  string
		valid func(string) bool
		hint  shellword.Remedy
		// longRunningOnly is set if only a Deployment, StatefulSet or DaemonSet may have the annotation.
		longRunningOnly bool
	}{
		{PolicyAnnotation, oneOf(string(Always), string(Never)), `write "always" or "never"`, false},
		{PreflightAnnotation, oneOf("true", "false"), `write "false" to apply edits unchecked`, false},
		{WaitAnnotation, oneOf("true", "false"), `write "true" or "false"`, false},
		{poddata.SharingAnnotation, oneOf("true", "false"), `write "true" if the program can share its files`, false},
		{DeadlineAnnotation, isDeadline, `write a duration, such as "30m"`, true},
		{RestartAnnotation, oneOf("true", "false"), `write "true" or "false"`, true},
	} {
		field := "metadata.annotations[" + a.name + "]"
		value, isSet := d.Meta().GetAnnotations()[a.name]
		switch {
		case !isSet:
		case a.longRunningOnly && !IsLongRunning(d.Key):
			problems = append(problems, d.Problem(manifest.ReasonRejected, field,
				"it has no effect on a "+d.Key.Kind, "put it on a Deployment, StatefulSet or DaemonSet"))
		case !a.valid(value):
			problems = append(problems, d.Problem(manifest.ReasonInvalid, field, fmt.Sprintf("unsupported value %q", value), a.hint))
		}
	}
	return problems
}

func oneOf(values ...string) func(string) bool {
	return func(value string) bool { return slices.Contains(values, value) }
}

func isDeadline(value string) bool {
	d, err := time.ParseDuration(value)
	return err == nil && d > 0
}
