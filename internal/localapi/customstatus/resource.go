package customstatus

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/kube/route"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const maxMessage = 300 // bytes

// A Resource is what the usual conventions, known as kstatus, say about a custom resource.
type Resource struct {
	Object health.Object
	// Type names the resource for kubectl: "clusters.postgresql.cnpg.io".
	Type string
	// Silences is the value of its annotation that silences problems.
	Silences string

	// Stalled means that its controller has given up, and Unready that its condition Ready is false.
	// Unready remains true while the controller retries, until Ready is true.
	Stalled, Unready bool
	// Unknown means that its condition Ready is unknown, as while a controller reconciles it.
	Unknown bool
	// Pending means that its controller has yet to see its last edit, to reconcile it, or to finish its deletion.
	Pending bool
	// Cause and Since describe what made the resource Stalled, Unready, Unknown or Pending.
	Cause string
	Since time.Time

	// Renewal is when a Certificate of cert-manager is due for renewal, and otherwise zero.
	Renewal time.Time
	// Secret is where such a Certificate is stored.
	Secret health.Object

	// Route is set for a route. Since is then the time of its creation.
	Route *route.Route
}

// stored contains the fields of an object that this package reads.
type stored struct {
	Kind     string `json:"kind"`
	Metadata struct {
		Name              string                               `json:"name"`
		Namespace         string                               `json:"namespace"`
		Annotations       map[string]string                    `json:"annotations"`
		OwnerReferences   []metav1.OwnerReference              `json:"ownerReferences"`
		CreationTimestamp string                               `json:"creationTimestamp"`
		DeletionTimestamp string                               `json:"deletionTimestamp"`
		Finalizers        []string                             `json:"finalizers"`
		Generation        float64                              `json:"generation"`
		ManagedFields     []struct{ Subresource, Time string } `json:"managedFields"`
	} `json:"metadata"`
	Spec struct {
		Suspend    bool   `json:"suspend"`
		SecretName string `json:"secretName"`
	} `json:"spec"`
	Status struct {
		Conditions  []condition `json:"conditions"`
		RenewalTime string      `json:"renewalTime"`
		// ObservedGeneration is compared only if it is a number. Some controllers store a hash.
		ObservedGeneration any `json:"observedGeneration"`
	} `json:"status"`
}

type condition struct {
	Type               string `json:"type"`
	Status             string `json:"status"`
	Reason             string `json:"reason"`
	Message            string `json:"message"`
	LastTransitionTime string `json:"lastTransitionTime"`
}

// parse returns the status of a stored object. It returns false if the object is derived, or its
// status shows nothing that may become a problem.
func parse(resource schema.GroupResource, data []byte) (Resource, bool) {
	// A definition may give these fields other types. The decoder skips such fields, and reads the rest.
	var object stored
	_ = json.Unmarshal(data, &object)
	meta := &object.Metadata
	if object.isDerived() || object.Spec.Suspend && meta.DeletionTimestamp == "" {
		return Resource{}, false
	}

	r := Resource{
		Object:   health.Object{Kind: object.Kind, Namespace: meta.Namespace, Name: meta.Name},
		Type:     resource.String(),
		Silences: meta.Annotations[health.SilenceAnnotation],
	}
	if meta.DeletionTimestamp != "" {
		r.Pending = true
		r.Cause = "its deletion waits for the finalizer " + strings.Join(meta.Finalizers, ", ")
		r.Since = parseTime(meta.DeletionTimestamp)
		return r, true
	}
	if route.Is(resource.Group, object.Kind) {
		r.Route = new(route.Parse(data))
		r.Since = parseTime(meta.CreationTimestamp)
		return r, true
	}
	if r.Type == "certificates.cert-manager.io" {
		r.Renewal = parseTime(object.Status.RenewalTime)
		r.Secret = health.Object{Kind: "Secret", Namespace: meta.Namespace, Name: object.Spec.SecretName}
	}

	c, found := object.stalled()
	r.Stalled = found
	if !found {
		c, r.Unready = object.condition("Ready", "False")
	}
	if !r.Stalled && !r.Unready {
		c, r.Unknown = object.condition("Ready", "Unknown")
	}
	if !r.Stalled && !r.Unready && !r.Unknown {
		if c, r.Pending = object.pending(); !r.Pending {
			return r, !r.Renewal.IsZero()
		}
	}

	r.Cause = c.cause()
	r.Since = parseTime(c.LastTransitionTime)
	if r.Since.IsZero() {
		r.Since = parseTime(meta.CreationTimestamp)
	}
	return r, true
}

// stalled returns the condition Stalled, if it is true. Its message may say only that the controller has given up,
// so the message of the condition Ready, which has the last error, is added.
func (s *stored) stalled() (condition, bool) {
	c, found := s.condition("Stalled", "True")
	ready, isUnready := s.condition("Ready", "False")
	switch {
	case !isUnready, strings.Contains(c.Message, ready.Message):
	case strings.Contains(ready.Message, c.Message):
		c.Message = ready.Message
	default:
		c.Message += ": " + ready.Message
	}
	return c, found
}

// pending returns what the object's controller has yet to do, as a condition.
func (s *stored) pending() (condition, bool) {
	if c, found := s.condition("Reconciling", "True"); found {
		c.Message = "its controller is still reconciling it: " + cmp.Or(c.cause(), "no reason is given")
		return c, true
	}
	if observed, ok := s.Status.ObservedGeneration.(float64); !ok || observed >= s.Metadata.Generation {
		return condition{}, false
	}
	c := condition{Message: "its controller has not seen its last edit"}
	for _, entry := range s.Metadata.ManagedFields {
		if entry.Subresource != "status" {
			c.LastTransitionTime = max(c.LastTransitionTime, entry.Time) // The API's times sort as text.
		}
	}
	return c, true
}

// continueFailures carries each failure in before over to the same object in now, unless the object has
// recovered. Controllers such as Flux's set Ready to Unknown at each attempt, which resets the condition's time.
func continueFailures(before, now []Resource) {
	failures := map[health.Object]Resource{}
	for _, r := range before {
		if r.Unready {
			failures[r.Object] = r
		}
	}
	for i := range now {
		r := &now[i]
		failure, hadFailed := failures[r.Object]
		if !hadFailed {
			continue
		}
		if r.Unknown {
			r.Unknown = false
			r.Unready = true
			r.Cause = failure.Cause
		}
		if r.Unready {
			r.Since = failure.Since
		}
	}
}

// isDerived reports whether another custom resource controls the object. That resource shows its problems.
func (s *stored) isDerived() bool {
	return slices.ContainsFunc(s.Metadata.OwnerReferences, func(owner metav1.OwnerReference) bool {
		group, _, _ := strings.Cut(owner.APIVersion, "/")
		isCustom := strings.Contains(group, ".") && !strings.HasSuffix(group, ".k8s.io")
		return isCustom && owner.Controller != nil && *owner.Controller
	})
}

func (s *stored) condition(kind, status string) (condition, bool) {
	for _, c := range s.Status.Conditions {
		if c.Type == kind && c.Status == status {
			return c, true
		}
	}
	return condition{}, false
}

// cause returns the condition's message as one short line, or else its reason.
func (c condition) cause() string {
	text := strings.Join(strings.Fields(c.Message), " ")
	if text == "" {
		text = c.Reason
	}
	if len(text) > maxMessage {
		return strings.ToValidUTF8(text[:maxMessage], "") + "…"
	}
	return text
}

// parseTime returns the zero time for an invalid text.
func parseTime(text string) time.Time {
	t, _ := time.Parse(time.RFC3339, text)
	return t
}
