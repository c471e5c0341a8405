package metricsserver

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/api"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/apiwatch"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/scrape"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// pathAnnotation overrides /metrics/resource for one node, as upstream.
const pathAnnotation = "metrics.k8s.io/resource-metrics-path"

// watchChecks is how often a watch checks for changes in each scrape period.
const watchChecks = 3

// scrapeWait is how long a request waits for a scrape before it is served from the previous one.
const scrapeWait = 2 * time.Second

// PipelineConfig configures a Pipeline.
type PipelineConfig struct {
	// API is the cluster's API server. Required.
	API *rest.Config
	// Kubelets configures access to kubelets. Its REST defaults to API, and its Log is overwritten.
	Kubelets nodeclient.Config
	// Nodes selects the nodes to scrape. Default: all.
	Nodes inventory.Selection
	// Resolution is the scrape period, and Timeout bounds one scrape. Both are required.
	Resolution, Timeout time.Duration
	// OnDemand, for a cluster of one node, scrapes only once a minute while no client reads. A request
	// then waits for a scrape.
	OnDemand bool
	// VolumeResolution is the period for volumes and ephemeral storage. Zero disables their
	// collection.
	VolumeResolution time.Duration
	// MaxAge is how long the samples of an unresponsive node are served. Default: three periods.
	MaxAge time.Duration
	// EphemeralStorage adds that key to the usage in metrics.k8s.io.
	EphemeralStorage bool
	// PodMetadataOnly watches only the metadata of pods until a request needs more. Meanwhile the kubelets
	// are trusted about which pods and containers they run. It has no effect with History.
	PodMetadataOnly bool
	// History retains the last hour of usage, in 1 to 3 KB a container.
	History bool
	// HistoryDir, with History, retains a week in that directory. It is for a cluster whose only
	// node is HistoryNode.
	HistoryDir, HistoryNode string
	// HistorySpoolDir holds the history that is yet to be written to HistoryDir. It should be in memory.
	HistorySpoolDir string
	// Registry and Log are required.
	Registry *prometheus.Registry
	Log      *slog.Logger
}

// A Pipeline collects the metrics of one cluster.
type Pipeline struct {
	// API serves authorized requests. Until the first scrapes have ended, its lists are empty.
	API *api.Handler
	// StorageSeries exposes every pod and claim name, so it is not added to the Registry.
	StorageSeries prometheus.Collector

	cfg               PipelineConfig
	cluster           apiclient.Client
	watches           apiclient.Client // the client for watches, which batches events
	store             *store.Store
	readers           *notify.Readers   // nil unless OnDemand is set
	persistentHistory *history.Recorder // nil without a HistoryDir
	pods              *podWatch
	nodes             *apiwatch.Watcher[corev1.Node, *corev1.Node]
	scraper           *scrape.Scraper
	events            *scrape.EventRecorder
}

// NewPipeline returns a Pipeline. It starts nothing and does not contact the API server.
func NewPipeline(cfg PipelineConfig) (*Pipeline, error) {
	cluster, err := apiclient.New(cfg.API)
	if err != nil {
		return nil, err
	}
	watches, err := apiclient.NewBatching(cfg.API)
	if err != nil {
		return nil, err
	}
	cfg.Kubelets.Log = cfg.Log
	if cfg.Kubelets.REST == nil {
		cfg.Kubelets.REST = cfg.API
	}
	kubelets, err := nodeclient.New(cfg.Kubelets)
	if err != nil {
		return nil, err
	}
	p := &Pipeline{cfg: cfg, cluster: cluster, watches: watches, events: scrape.NewEventRecorder(cluster, cfg.Log)}
	pods := new(inventory.Pods)
	storeConfig := store.Config{Resolution: cfg.Resolution, DiskResolution: cfg.VolumeResolution, MaxAge: cfg.MaxAge}
	storeConfig.IsRunning = func(c store.ContainerRef) bool { return pods.RunsContainer(c.Namespace, c.Pod, c.Name) }
	if cfg.OnDemand {
		p.readers = notify.NewReaders(scrapeWait)
		storeConfig.MaxAge = cmp.Or(cfg.MaxAge, scrape.IdlePeriod+2*cfg.Resolution)
	}
	var locator *store.Locator
	if cfg.PodMetadataOnly {
		locator = store.NewLocator()
		storeConfig.Observer = locator
	}
	var recorder *history.Recorder
	if cfg.History {
		recorder = history.New(pods, func() { p.store.Demand(store.AllNodes) })
		storeConfig.Observer = recorder
		if cfg.HistoryDir != "" {
			recorder.Persist(cfg.HistoryNode, cfg.HistoryDir, cfg.HistorySpoolDir, cfg.Log)
			p.persistentHistory = recorder
		}
	}
	p.store = store.New(storeConfig)
	p.scraper = scrape.New(scrape.Config{
		Store: p.store, Client: kubelets, Resolution: cfg.Resolution, DiskResolution: cfg.VolumeResolution, Timeout: cfg.Timeout,
		Readers: p.readers, AlwaysDemand: cfg.EphemeralStorage, HasPods: pods.AnyRunning,
		MayHaveClaims: func(node string) bool { return !p.pods.hasActivePods() || pods.WithClaims(node) > 0 },
		CoversClaims: func(node string, disk *store.Disk) bool {
			return p.pods.hasActivePods() && coversClaims(pods, node, disk)
		},
		Event: p.events.Record, Registerer: cfg.Registry, Log: cfg.Log,
	})
	nodes := inventory.NewNodes(func(node *corev1.Node) { p.scraper.Set(target(node, cfg.Nodes)) }, p.scraper.Remove)
	stream := !cfg.OnDemand // A single node's API is in this process, so compression would save nothing.
	p.pods = newPodWatch(apiwatch.Config{API: cluster, WatchAPI: watches, Stream: stream, MetadataOnly: cfg.PodMetadataOnly, Log: cfg.Log}, pods)
	if cfg.History {
		p.pods.widen()
	}
	p.nodes = apiwatch.New(apiwatch.Config{API: cluster, WatchAPI: watches, Stream: stream, Path: "/api/v1/nodes", Log: cfg.Log}, nodes)
	p.API = api.New(api.Config{
		Pods: pods, Nodes: nodes, Store: p.store, History: recorder, Readers: p.readers, WatchInterval: cfg.Resolution / watchChecks,
		AwaitPods: p.pods.awaitActive, AwaitStorage: p.scraper.AwaitStorage, Locator: locator,
		EphemeralStorage: cfg.EphemeralStorage, Registerer: cfg.Registry,
	})
	p.StorageSeries = freshCollector{scrape.NewStorageCollector(p.store, pods.Runs), p.readers}
	return p, nil
}

// Run collects until ctx is done. It may be called once.
func (p *Pipeline) Run(ctx context.Context) error {
	defer p.cluster.CloseIdleConnections()
	defer p.watches.CloseIdleConnections()
	var components rungroup.Group
	if p.persistentHistory != nil {
		components.AddReady("history", p.persistentHistory.Run, p.persistentHistory.Loaded())
	}
	components.Add("events", p.events.Run)
	components.Add("pods", p.pods.Run)
	components.AddReady("nodes", p.nodes.Run, p.nodes.Synced())
	components.Add("scraper", p.scraper.Run)
	if p.persistentHistory != nil {
		components.Add("last sample", p.sampleAtStop)
	}
	return components.Run(ctx)
}

// Hold prepares for a series of requests. With OnDemand, scrapes are skipped while no client reads. Hold waits
// for a skipped scrape, for at most scrapeWait. Until release is called, no scrape is skipped, so no request
// has to wait.
func (p *Pipeline) Hold(ctx context.Context) (release func()) { return p.readers.Watch(ctx) }

// sampleAtStop catches up on a skipped scrape when ctx is done, so that the history ends at the stop.
func (p *Pipeline) sampleAtStop(ctx context.Context) error {
	<-ctx.Done()
	p.readers.Read(context.WithoutCancel(ctx))
	return nil
}

// A freshCollector catches up on a skipped scrape before it collects.
type freshCollector struct {
	prometheus.Collector
	readers *notify.Readers
}

func (c freshCollector) Collect(metrics chan<- prometheus.Metric) {
	c.readers.Read(context.Background()) //nolint:forbidigo // a Collector has no context to pass
	c.Collector.Collect(metrics)
}

// Problems reports that the history cannot be written. It needs a HistoryDir.
func (p *Pipeline) Problems() []health.Problem {
	err := p.persistentHistory.Err()
	if err == nil {
		return nil
	}
	return []health.Problem{{
		Code: health.HistoryNotSaved, Severity: health.Warning, Object: health.Node(p.cfg.HistoryNode), Message: err.Error(),
		Hint: "make the directory writable, or free disk space",
	}}
}

// coversClaims reports whether disk has the volumes of every pod on a node that uses a claim.
func coversClaims(pods *inventory.Pods, node string, disk *store.Disk) bool {
	covered := 0
	for _, reported := range disk.Pods {
		if len(reported.Volumes) > 0 && pods.Runs(node, reported.Namespace, reported.Name) {
			covered++
		}
	}
	return covered >= pods.WithClaims(node)
}

func target(node *corev1.Node, selection inventory.Selection) store.Target {
	status := &node.Status
	return store.Target{
		Name: node.Name, UID: node.UID, Created: node.CreationTimestamp.Time,
		Ready: slices.ContainsFunc(status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		}),
		Addresses: status.Addresses, Port: int(status.DaemonEndpoints.KubeletEndpoint.Port),
		Path: node.Annotations[pathAnnotation], Skip: selection.WhySkipped(node),
		Capacity: store.Capacity{CPU: status.Capacity.Cpu().ScaledValue(resource.Nano), Memory: status.Capacity.Memory().Value()},
	}
}
