package api

import (
	"cmp"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
)

// The meta.k8s.io kinds that a client may request instead of the object.
const (
	tableKind   = "Table"
	partialKind = "PartialObjectMetadata"
)

// nodeNameField selects by the node of a pod.
const nodeNameField = "spec.nodeName"

// A query is one get, list or watch.
type query struct {
	handler *Handler
	// kind is the kind of one item, even in a list.
	kind            schema.GroupVersionKind
	verb            string
	list            bool   // the response is a list
	namespace, name string // empty matches any
	labels          labels.Selector
	fields          fields.Selector
	format          respond.Format
	// include says how much of an object each row of a table contains.
	include         metav1.IncludeObjectPolicy
	now             time.Time
	resourceVersion uint64
	watch           watchOptions
	options
}

type watchOptions struct {
	from             string // the client's resource version; empty for the current state
	initialEvents    bool   // the client has no objects yet
	initialEventsEnd bool   // a bookmark follows the initial events
	timeout          time.Duration
}

// extended reports whether the query is for metrics.holdfast.dev. The standard API has none of its
// additions.
func (q *query) extended() bool { return q.kind.Group != metricsGroup }

// watchable reports whether a watch can continue from the response.
func (q *query) watchable() bool { return q.list && q.extended() && q.top == 0 }

// parseQuery parses a request. Like upstream, it accepts limit, continue and resourceVersion but
// serves the whole current list, which the API conventions allow.
func parseQuery(r *http.Request, info *request.RequestInfo, res *resource) (*query, error) {
	params := r.URL.Query()
	q := &query{
		kind: schema.GroupVersionKind{Group: info.APIGroup, Version: info.APIVersion, Kind: res.kind},
		verb: info.Verb, list: info.Verb == "list", namespace: info.Namespace, name: info.Name,
		labels: labels.Everything(), fields: fields.Everything(),
		include: cmp.Or(metav1.IncludeObjectPolicy(params.Get("includeObject")), metav1.IncludeMetadata),
	}
	var err error
	q.format, err = respond.Negotiate(r, func(f respond.Format) bool { return q.offers(res, f) })
	if err != nil {
		return nil, err
	}

	isValidPolicy := q.include == metav1.IncludeMetadata || q.include == metav1.IncludeObject || q.include == metav1.IncludeNone
	if q.format.As.Kind == tableKind && !isValidPolicy {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("includeObject: Invalid value: %q: must be 'Metadata', 'Object', 'None', or empty", q.include))
	}
	if q.extended() { // This must precede parseListOptions, which may set the namespace from a field selector.
		if err := q.parseOptions(params, res); err != nil {
			return nil, err
		}
	}
	if q.verb != "get" {
		return q, q.parseListOptions(params, res)
	}
	return q, nil
}

// offers reports whether the response to the query is available in a format.
func (q *query) offers(res *resource, f respond.Format) bool {
	isMetaVersion := f.As.Version == "v1" || f.As.Version == "v1beta1"
	switch {
	case q.verb == "watch" && f.Media != respond.JSON:
		return false
	case respond.Plain(f):
		return f.Media != respond.Protobuf || res.protobuf
	case f.As.Group != metav1.GroupName || !isMetaVersion:
		return false
	case f.As.Kind == tableKind:
		return f.Media != respond.Protobuf
	case f.As.Version == "v1beta1" && f.Media == respond.Protobuf: // The list of v1beta1 has different field numbers.
		return false
	case q.list:
		return f.As.Kind == partialKind+"List"
	default:
		return f.As.Kind == partialKind
	}
}

func (q *query) parseListOptions(params url.Values, res *resource) error {
	var versioned metav1.ListOptions
	var options internalversion.ListOptions
	err := metav1.Convert_url_Values_To_v1_ListOptions(&params, &versioned, nil)
	if err == nil {
		err = internalversion.Convert_v1_ListOptions_To_internalversion_ListOptions(&versioned, &options, nil)
	}
	if err == nil {
		q.labels = options.LabelSelector
		q.fields, err = options.FieldSelector.Transform(func(field, value string) (string, string, error) {
			if field == nodeNameField && res.namespaced {
				return field, value, nil
			}
			field, value, err := runtime.DefaultMetaV1FieldSelectorConversion(field, value)
			if err != nil && res.namespaced {
				return "", "", fmt.Errorf("%w, %q", err, nodeNameField) // err ends with the list of known fields
			}
			return field, value, err
		})
	}

	if err != nil {
		return apierrors.NewBadRequest(err.Error())
	}
	if invalid := validation.ValidateListOptions(&options, true); len(invalid) > 0 {
		return apierrors.NewInvalid(schema.GroupKind{Group: metav1.GroupName, Kind: "ListOptions"}, "", invalid)
	}
	if namespace, ok := q.fields.RequiresExactMatch("metadata.namespace"); ok && q.namespace == "" {
		q.namespace = namespace
	}
	q.watch = parseWatchOptions(&options)
	return nil
}

func parseWatchOptions(options *internalversion.ListOptions) watchOptions {
	o := watchOptions{timeout: MaxWatch}
	if options.ResourceVersion != "0" {
		o.from = options.ResourceVersion
	}
	o.initialEvents = o.from == ""
	if options.SendInitialEvents != nil {
		o.initialEvents = *options.SendInitialEvents
		o.initialEventsEnd = o.initialEvents && options.AllowWatchBookmarks
	}
	if seconds := options.TimeoutSeconds; seconds != nil && *seconds > 0 && *seconds < int64(MaxWatch.Seconds()) {
		o.timeout = time.Duration(*seconds) * time.Second
	}
	return o
}

// selectsNode reports whether the field selector depends on the node of a pod.
func (q *query) selectsNode() bool {
	return slices.ContainsFunc(q.fields.Requirements(), func(r fields.Requirement) bool { return r.Field == nodeNameField })
}

func (q *query) matchesFields(m *inventory.Meta, node string) bool {
	return q.fields.Empty() || q.fields.Matches(objectFields{m, node})
}

// selected yields the objects that the selectors match.
func (q *query) selected(view ...[]inventory.Object) iter.Seq[*inventory.Object] {
	return func(yield func(*inventory.Object) bool) {
		// The pods of one workload are neighbours and have the same labels, so the selector's last result is
		// reused.
		var last inventory.Labels
		matches := q.labels.Matches(last)
		for _, objects := range view {
			for i := range objects {
				o := &objects[i]
				if o.Labels != last {
					last = o.Labels
					matches = q.labels.Matches(o.Labels)
				}
				// As upstream, metrics.k8s.io omits pending pods.
				if o.Pending && !q.extended() {
					continue
				}
				isSelected := matches && q.matchesFields(&o.Meta, o.Node.Value())
				if isSelected && !yield(o) {
					return
				}
			}
		}
	}
}

// objectFields are the fields that a parsed selector may name.
type objectFields struct {
	*inventory.Meta
	node string
}

func (objectFields) Has(string) bool { return true }

func (f objectFields) Get(field string) string {
	switch field {
	case "metadata.name":
		return f.Name
	case nodeNameField:
		return f.node
	}
	return f.Namespace
}
