// Package api serves the API groups metrics.k8s.io and metrics.holdfast.dev, with their discovery
// and OpenAPI documents. It joins the inventory with the store. It does no authorization and starts
// no goroutines.
//
// Responses are encoded item by item, from immutable snapshots, into a buffer that is sent as it
// fills, so a list of any size holds locks only briefly. For metrics.k8s.io no API objects are built,
// and tests compare the bytes with those of apimachinery's serializers. In BenchmarkEncoding, those
// take over 25 times the CPU for JSON, and over 10 times for protobuf.
package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const metricsGroup = "metrics.k8s.io"

// Config configures a Handler. Pods, Nodes, Store and Registerer are required.
type Config struct {
	Pods  *inventory.Pods
	Nodes *inventory.Nodes
	Store *store.Store
	// Locator is required if Pods may have only the metadata of a pod.
	Locator *store.Locator
	// AwaitPods, if not nil, precedes a request that needs pending pods or more than their metadata.
	// AwaitStorage, if not nil, precedes one that needs storage usage or details.
	AwaitPods    func(context.Context) error
	AwaitStorage func(context.Context, store.Scope)
	// History is nil if history is disabled.
	History *history.Recorder
	// Readers, if not nil, is notified of each request. If the scraper has skipped a scrape for lack of
	// clients, the request waits for that scrape.
	Readers *notify.Readers
	// WatchInterval is how often a watch checks for changes. Default: 5 s.
	WatchInterval time.Duration
	// EphemeralStorage adds that key to the usage of nodes and containers in metrics.k8s.io.
	EphemeralStorage bool
	Registerer       prometheus.Registerer
}

// A Handler serves requests below /apis and /openapi. It is safe for concurrent use.
type Handler struct {
	cfg       Config
	versions  []groupVersion // each group's preferred version first
	freshness prometheus.Histogram
	// spools is the memory budget that the spools of all responses share; see [spool].
	spools    *semaphore.Weighted
	baselines *baselines
}

type groupVersion struct {
	schema.GroupVersion
	resources []resource
	// unlisted resources are served, but absent from discovery.
	unlisted []resource
}

// A resource is one collection.
type resource struct {
	name, kind  string
	description string
	namespaced  bool
	// content is a value of the kind's Go type. The OpenAPI schema is derived from that type.
	content any
	// protobuf is set if the resource is also served in protobuf.
	protobuf bool
	// params are the query parameters of package v1alpha1 that the resource supports.
	params []string
	serve  func(http.ResponseWriter, *http.Request, *query) error
}

// New returns a Handler.
func New(cfg Config) *Handler {
	cfg.WatchInterval = cmp.Or(cfg.WatchInterval, 5*time.Second)
	freshness := prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:    "metrics_server_api_metric_freshness_seconds",
		Help:    "Age of the metrics that are served.",
		Buckets: prometheus.ExponentialBuckets(1, 1.364, 20),
	})
	cfg.Registerer.MustRegister(freshness)
	h := &Handler{cfg: cfg, baselines: newBaselines(), spools: semaphore.NewWeighted(spoolBudget), freshness: freshness}

	standard := []resource{h.nodeMetrics(), h.podMetrics()}
	scrapes := h.nodeScrapes()
	h.versions = []groupVersion{
		{GroupVersion: schema.GroupVersion{Group: metricsGroup, Version: "v1"}, resources: standard},
		// Upstream's manifests route only this version, and those clusters need the scrape status
		// too.
		{GroupVersion: schema.GroupVersion{Group: metricsGroup, Version: "v1beta1"}, resources: standard, unlisted: []resource{scrapes}},
		{GroupVersion: schema.GroupVersion{Group: v1alpha1.Group, Version: v1alpha1.Version}, resources: []resource{
			h.namespaceUsages(), scrapes, h.nodeUsages(), h.podStorage(), h.podUsages(), h.volumeMetrics(), h.workloadUsages(),
		}},
	}
	return h
}

// Serves reports whether a request names a resource that exists.
func (h *Handler) Serves(info *request.RequestInfo) bool { return h.find(info) != nil }

func (h *Handler) find(info *request.RequestInfo) *resource {
	for _, v := range h.versions {
		if v.Group != info.APIGroup || v.Version != info.APIVersion {
			continue
		}
		for _, all := range [...][]resource{v.resources, v.unlisted} {
			if i := slices.IndexFunc(all, func(r resource) bool { return r.name == info.Resource }); i >= 0 {
				return &all[i]
			}
		}
	}
	return nil
}

// ServeHTTP serves a request. Its context must contain the RequestInfo by which it was authorized.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var err error
	switch info, ok := request.RequestInfoFrom(r.Context()); {
	case !ok:
		err = fmt.Errorf("the request for %s has no RequestInfo", r.URL.Path)
	case info.IsResourceRequest:
		err = h.serveResource(w, r, info)
	case !strings.HasPrefix(info.Path, "/openapi/"):
		err = h.serveDiscovery(w, r)
	case r.Method != http.MethodGet:
		err = respond.Generic(http.StatusMethodNotAllowed)
	default:
		err = h.serveOpenAPI(w, r)
	}
	if err != nil {
		respond.Error(w, r, err)
	}
}

func (h *Handler) serveResource(w http.ResponseWriter, r *http.Request, info *request.RequestInfo) error {
	res := h.find(info)
	switch {
	case res == nil || !res.hasPath(info):
		return respond.Generic(http.StatusNotFound)
	case r.Method != http.MethodGet:
		return respond.Generic(http.StatusMethodNotAllowed)
	case !slices.Contains(servedVerbs(info.APIGroup), info.Verb):
		// Fail immediately, so that a client that tries a streaming list first falls back.
		return apierrors.NewMethodNotSupported(schema.GroupResource{Group: info.APIGroup, Resource: res.name}, info.Verb)
	}
	q, err := parseQuery(r, info, res)
	if err != nil {
		return err
	}
	stop := h.cfg.Readers.Watch(r.Context())
	defer stop()
	if err := h.awaitData(r.Context(), res, q); err != nil {
		return err
	}
	if err := h.checkOutage(res, q); err != nil {
		return err
	}

	q.handler = h
	q.now = time.Now()
	q.resourceVersion = h.cfg.Store.Version()
	if q.extended() {
		q.resourceVersion = h.baselines.nextVersion()
	}
	if q.list && q.needsStorage(res) {
		h.warnOfMissingStorage(w, res, q)
	}
	return res.serve(w, r, q)
}

// checkOutage returns the cause for a list of metrics.k8s.io while no node can be scraped. kubectl would
// describe an empty list as "not available yet".
func (h *Handler) checkOutage(res *resource, q *query) error {
	if !q.list || q.extended() || res.name == v1alpha1.NodeScrapes {
		return nil
	}
	node := h.cfg.Store.Outage()
	if node == "" {
		return nil
	}
	why := h.cfg.Store.WhyNoNode(node)
	if res.namespaced {
		why = h.cfg.Store.WhyNoPod(node, "", "")
	}
	return apierrors.NewServiceUnavailable("no node has metrics: " + why)
}

// awaitData waits for the data that a query needs, and that is collected only for its readers.
func (h *Handler) awaitData(ctx context.Context, res *resource, q *query) error {
	needsPods := q.extended() && res.name != v1alpha1.NodeScrapes
	if h.cfg.Locator != nil && q.selectsNode() {
		needsPods = true
	}
	if needsPods && h.cfg.AwaitPods != nil {
		if err := h.cfg.AwaitPods(ctx); err != nil {
			return err
		}
	}

	if q.needsStorage(res) && h.cfg.AwaitStorage != nil {
		scope := store.AllNodes
		if res.name == v1alpha1.Volumes {
			scope = store.NodesWithClaims
		}
		h.cfg.AwaitStorage(ctx, scope)
	}
	return nil
}

// needsStorage reports whether the response has data that upstream's kubelet offers only in its Summary.
func (q *query) needsStorage(res *resource) bool {
	if res.name == v1alpha1.PodUsages || res.name == v1alpha1.NodeUsages {
		return q.details
	}
	return res.name == v1alpha1.Volumes || res.name == v1alpha1.PodStorage
}

// hasPath reports whether the path of a request for the resource exists.
func (r *resource) hasPath(info *request.RequestInfo) bool {
	hasSubresource := len(info.Parts) > 2
	// Legacy paths have the verb in them, as in /watch/ and /proxy/.
	isLegacy := strings.HasPrefix(info.Path, "/apis/"+info.APIGroup+"/"+info.APIVersion+"/"+info.Verb+"/")
	if hasSubresource || isLegacy {
		return false
	}
	if !r.namespaced {
		return info.Namespace == ""
	}
	isList := len(info.Parts) <= 1
	return isList || info.Namespace != ""
}
