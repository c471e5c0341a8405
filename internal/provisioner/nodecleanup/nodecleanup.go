// Package nodecleanup is the root of "holdfast node-cleanup", the controller that
// deletes the local volumes and claims of deleted nodes. It wires the collector to
// leader election and to an HTTP server for metrics.
package nodecleanup

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/componentmetrics"
	"github.com/holdfast-dev/holdfast/internal/kube/retryafter"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/provisioner/nodecleanup/collector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/nodecleanup/election"
)

// Config is the command's flags, already validated; docs/reference/cli.md describes them.
type Config struct {
	REST *rest.Config
	// These are as in [collector.Config].
	Classes                      []string
	Drivers                      collector.Drivers
	ClaimDelay, Interval, Resync time.Duration
	Workers                      int
	// DryRun only logs the deletions. It also disables leader election, because this replica could
	// otherwise win the Lease from a replica that does delete.
	DryRun bool
	// Elect enables leader election. Unless MustElect is also set, the controller runs without it
	// if its role does not cover Leases.
	Elect, MustElect bool
	// LeaseName defaults to a name derived from Classes.
	LeaseNamespace, LeaseName string
	// ListenAddress serves MetricsPath and /healthz; empty means no server.
	ListenAddress, MetricsPath string
	Log                        *slog.Logger
}

// A Controller is one replica.
type Controller struct {
	cfg     Config
	metrics http.Handler
	work    func(context.Context) error
}

// New returns a Controller. It starts nothing and does not need the API server.
func New(cfg Config) (*Controller, error) {
	registry := prometheus.NewRegistry()
	componentmetrics.Register(registry)
	api := rest.CopyConfig(cfg.REST)
	api.QPS = 50
	api.Burst = 100
	api.Wrap(componentmetrics.NewRequests(registry).Wrap)
	api.Wrap(retryafter.Jitter)
	client, err := kubernetes.NewForConfig(api)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}

	nodes, err := metadata.NewForConfig(api)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}
	work := collector.New(collector.Config{
		Client:     client,
		Metadata:   nodes,
		Classes:    cfg.Classes,
		Drivers:    cfg.Drivers,
		ClaimDelay: cfg.ClaimDelay,
		Interval:   cfg.Interval,
		Resync:     cfg.Resync,
		Workers:    cfg.Workers,
		DryRun:     cfg.DryRun,
		Registerer: registry,
		Log:        cfg.Log,
	}).Run
	if cfg.Elect && !cfg.DryRun {
		host, err := os.Hostname()
		if err != nil {
			return nil, fmt.Errorf("get the hostname for the replica's identity: %w", err)
		}
		work = election.New(election.Config{
			Client:     client,
			Namespace:  cfg.LeaseNamespace,
			Name:       cmp.Or(cfg.LeaseName, leaseName(cfg.Classes)),
			Identity:   host + "_" + rand.Text(),
			Optional:   !cfg.MustElect,
			Work:       work,
			Registerer: registry,
			Log:        cfg.Log,
		}).Run
	}
	return &Controller{cfg: cfg, metrics: promhttp.HandlerFor(registry, promhttp.HandlerOpts{}), work: work}, nil
}

// leaseName depends on the classes, so that controllers for different ones do not
// lock each other out.
func leaseName(classes []string) string {
	sorted := slices.Sorted(slices.Values(classes))
	sum := sha256.Sum256([]byte(strings.Join(sorted, ",")))
	return fmt.Sprintf("local-volume-node-cleanup-%x", sum[:4])
}

// Run blocks until ctx is done.
func (c *Controller) Run(ctx context.Context) error {
	var components rungroup.Group
	if c.cfg.ListenAddress != "" {
		components.Add("metrics", c.serve)
	}
	components.Add("cleanup", c.work)
	return components.Run(ctx)
}

func (c *Controller) serve(ctx context.Context) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", c.cfg.ListenAddress)
	if err != nil {
		return err
	}
	c.cfg.Log.Info("serving metrics", "address", listener.Addr().String())
	server := &http.Server{Handler: http.HandlerFunc(c.serveHTTP), ReadHeaderTimeout: 10 * time.Second}
	stopClosing := context.AfterFunc(ctx, func() { _ = server.Close() }) // Serve returns the relevant error.
	defer stopClosing()

	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func (c *Controller) serveHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case c.cfg.MetricsPath:
		c.metrics.ServeHTTP(w, r)
	case "/healthz":
		fmt.Fprintln(w, "ok")
	default:
		http.NotFound(w, r)
	}
}
