package metricsserver

import (
	"cmp"
	"context"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/api"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiwatch"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/serving/auth"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// Config configures a Server.
type Config struct {
	PipelineConfig
	Serving serving.Settings
	// AuthenticationAPI and AuthorizationAPI review requests. Default: API.
	AuthenticationAPI, AuthorizationAPI *rest.Config
	Policy                              auth.Policy
	Trust                               auth.TrustConfig
	// SkipLookup disables reading the cluster's ConfigMap of CAs.
	SkipLookup bool
	// TolerateLookupFailure lets the server be ready without that ConfigMap.
	TolerateLookupFailure bool
}

// A Server is the metrics server as an aggregated API server.
type Server struct {
	cfg       Config
	pipeline  *Pipeline
	readiness *readiness
	// reviewers are the clients for authentication and for authorization, in that order.
	reviewers [2]apiclient.Client
	// caWatch watches the cluster's ConfigMap of CAs. It is nil if the ConfigMap is not read.
	caWatch *apiwatch.Watcher[corev1.ConfigMap, *corev1.ConfigMap]
	https   *serving.Server
}

// New opens the port, which Run closes. It starts nothing and does not contact the API server.
func New(ctx context.Context, cfg Config) (*Server, error) {
	componentmetrics.Register(cfg.Registry)
	requests := componentmetrics.NewRequests(cfg.Registry)
	instrumented := func(config *rest.Config) *rest.Config {
		config = rest.CopyConfig(cmp.Or(config, cfg.API))
		config.Wrap(requests.Wrap)
		return config
	}
	s := &Server{cfg: cfg}
	// Requests to kubelets are not instrumented, because every node would leave a series behind.
	s.cfg.Kubelets.REST = cmp.Or(cfg.Kubelets.REST, cfg.API)
	s.cfg.API = instrumented(cfg.API)
	var err error
	s.pipeline, err = NewPipeline(s.cfg.PipelineConfig)
	if err != nil {
		return nil, err
	}

	guard, err := s.newGuard(instrumented(cfg.AuthenticationAPI), instrumented(cfg.AuthorizationAPI))
	if err != nil {
		return nil, err
	}
	p := s.pipeline
	s.readiness = &readiness{scraper: p.scraper, api: p.cluster, period: cfg.Resolution, log: cfg.Log}
	// Upstream fails this check in all three probes. Here only readiness does, because a restart
	// cannot fix an unavailable API server.
	const metadataSync = "metadata-informer-sync"
	s.https, err = serving.New(ctx, serving.Config{
		Settings: cfg.Serving, Admit: guard.Admit, Serves: p.API.Serves, MaxWatch: api.MaxWatch, Registry: cfg.Registry, Log: cfg.Log,
		Handlers: map[string]http.Handler{
			"/apis": p.API, "/apis/": p.API, "/openapi/v2": p.API, "/openapi/v3": p.API, "/openapi/v3/": p.API,
			"/metrics/storage": p.storagePage(),
		},
		Healthy: []serving.Check{{Name: metadataSync}},
		Live:    []serving.Check{{Name: "metric-collection-timely", Err: p.scraper.Live}, {Name: metadataSync}},
		Ready: []serving.Check{
			{Name: "metric-storage-ready", Err: s.readiness.Check}, {Name: "metric-informer-sync", Err: s.synced}, {Name: metadataSync, Err: p.pods.Ready},
		},
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// storagePage serves StorageSeries separately from /metrics, which the Helm value metrics.enabled opens to
// unauthenticated clients.
func (p *Pipeline) storagePage() http.Handler {
	const maxReaders = 4 // each holds a series for every pod in memory
	registry := prometheus.NewRegistry()
	registry.MustRegister(p.StorageSeries)
	page := promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: maxReaders})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := p.pods.awaitActive(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		p.scraper.AwaitStorage(r.Context(), store.AllNodes)
		page.ServeHTTP(w, r)
	})
}

func (s *Server) newGuard(authentication, authorization *rest.Config) (*auth.Guard, error) {
	cfg := s.cfg
	trust, err := auth.NewTrust(cfg.Trust, cfg.Log)
	if err != nil {
		return nil, fmt.Errorf("load client CAs: %w", err)
	}
	for i, config := range [...]*rest.Config{authentication, authorization} {
		s.reviewers[i], err = apiclient.New(config)
		if err != nil {
			return nil, err
		}
	}
	needsClusterCAs := cfg.Trust.ClientCAFile == "" || cfg.Trust.FrontProxyCAFile == ""
	if needsClusterCAs && !cfg.SkipLookup {
		s.caWatch = apiwatch.New(apiwatch.Config{
			API: s.reviewers[0], Path: "/api/v1/namespaces/kube-system/configmaps", FieldSelector: "metadata.name=" + auth.ConfigMapName, Log: cfg.Log,
		}, trust)
	}
	return auth.New(auth.Config{Policy: cfg.Policy, Authentication: s.reviewers[0], Authorization: s.reviewers[1], Trust: trust, Log: cfg.Log}), nil
}

// synced returns an error until the initial lists from the API server are complete.
func (s *Server) synced() error {
	if err := s.pipeline.nodes.Ready(); err != nil {
		return err
	}
	if err := s.pipeline.pods.Ready(); err != nil {
		return err
	}
	needsLookup := s.caWatch != nil && !s.cfg.TolerateLookupFailure
	if needsLookup && s.caWatch.Ready() != nil {
		return fmt.Errorf("the ConfigMap kube-system/%[1]s has not been read: this requires the role %[1]s-reader", auth.ConfigMapName)
	}
	return nil
}

// Run serves until ctx is done. Collection continues until the last request has finished.
func (s *Server) Run(ctx context.Context) error {
	for _, client := range s.reviewers {
		defer client.CloseIdleConnections()
	}
	var components rungroup.Group
	if s.caWatch != nil {
		components.Add("certificate authorities", s.caWatch.Run)
	}
	components.Add("pipeline", s.pipeline.Run)
	components.Add("readiness", s.readiness.Run)
	components.Add("server", s.https.Run)
	return components.Run(ctx)
}
