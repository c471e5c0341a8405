package api

import (
	"cmp"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"time"

	"golang.org/x/sync/semaphore"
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

// A query is one get or list.
type query struct {
	kind            schema.GroupVersionKind // of an item
	list            bool
	namespace, name string // empty matches any
	labels          labels.Selector
	fields          fields.Selector
	format          respond.Format
	include         metav1.IncludeObjectPolicy // in the rows of a table
	now             time.Time
	resourceVersion uint64
	spools          *semaphore.Weighted // shared by all queries
}

// parseQuery parses a request. Like upstream, it accepts limit, continue and resourceVersion but
// serves the whole current list, which the API conventions allow.
func parseQuery(r *http.Request, info *request.RequestInfo, res *resource) (*query, error) {
	params := r.URL.Query()
	q := &query{
		kind: schema.GroupVersionKind{Group: info.APIGroup, Version: info.APIVersion, Kind: res.kind},
		list: info.Verb == "list", namespace: info.Namespace, name: info.Name, now: time.Now(),
		labels: labels.Everything(), fields: fields.Everything(),
		include: cmp.Or(metav1.IncludeObjectPolicy(params.Get("includeObject")), metav1.IncludeMetadata),
	}
	var err error
	if q.format, err = respond.Negotiate(r, func(f respond.Format) bool { return q.offers(res, f) }); err != nil {
		return nil, err
	}
	if q.format.As.Kind == tableKind && q.include != metav1.IncludeMetadata && q.include != metav1.IncludeObject && q.include != metav1.IncludeNone {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("includeObject: Invalid value: %q: must be 'Metadata', 'Object', 'None', or empty", q.include))
	}
	if q.list {
		return q, q.parseListOptions(params)
	}
	return q, nil
}

func (q *query) offers(res *resource, f respond.Format) bool {
	switch {
	case respond.Plain(f):
		return f.Media != respond.Protobuf || res.protobuf
	case f.As.Group != metav1.GroupName || f.As.Version != "v1" && f.As.Version != "v1beta1":
		return false
	case f.As.Kind == tableKind:
		return f.Media != respond.Protobuf
	case f.As.Version == "v1beta1" && f.Media == respond.Protobuf: // its list has different field numbers
		return false
	case q.list:
		return f.As.Kind == partialKind+"List"
	default:
		return f.As.Kind == partialKind
	}
}

func (q *query) parseListOptions(params url.Values) error {
	var versioned metav1.ListOptions
	var options internalversion.ListOptions
	err := metav1.Convert_url_Values_To_v1_ListOptions(&params, &versioned, nil)
	if err == nil {
		err = internalversion.Convert_v1_ListOptions_To_internalversion_ListOptions(&versioned, &options, nil)
	}
	if err == nil {
		q.labels = options.LabelSelector
		q.fields, err = options.FieldSelector.Transform(runtime.DefaultMetaV1FieldSelectorConversion)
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
	return nil
}

func (q *query) matchesFields(m *inventory.Meta) bool {
	return q.fields.Empty() || q.fields.Matches((*metaFields)(m))
}

// selected yields the objects that the selectors match.
func (q *query) selected(view ...[]inventory.Object) iter.Seq[*inventory.Object] {
	return func(yield func(*inventory.Object) bool) {
		// The pods of one workload are neighbours and have the same labels.
		var last inventory.Labels
		matches := q.labels.Matches(last)
		for _, objects := range view {
			for i := range objects {
				o := &objects[i]
				if o.Labels != last {
					last, matches = o.Labels, q.labels.Matches(o.Labels)
				}
				if o.Pending && q.kind.Group == metricsGroup { // as upstream
					continue
				}
				if matches && q.matchesFields(&o.Meta) && !yield(o) {
					return
				}
			}
		}
	}
}

// metaFields are the two fields that a parsed selector may name.
type metaFields inventory.Meta

func (*metaFields) Has(string) bool { return true }

func (m *metaFields) Get(field string) string {
	if field == "metadata.name" {
		return m.Name
	}
	return m.Namespace
}
