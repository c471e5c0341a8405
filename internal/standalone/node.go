// Package standalone wires and runs a whole node, `holdfast up`: the private container runtime, the
// embedded API, the manifest sources, the kubelet, the provisioner and the metrics server.
//
// An agent that exits leaves its pods, containerd, the DNS server and the rules of Services in
// place, and adopts them at the next start. Only `holdfast down` stops pods.
//
// Start with node.go, which lists the components in start order; prepare.go creates them. The
// configuration is in package nodeconfig, and operations on a stopped node are in packages inspect,
// backup and teardown.
package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/heapkeeper"
	"github.com/holdfast-dev/holdfast/internal/lib/logfile"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/linux/sdnotify"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/provisioner"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/imagedir"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/apikinds"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
)

// Component names, as they appear in the status report.
const (
	componentRuntime   = "containerd"
	componentAPI       = "api"
	componentManifests = "manifests"
	componentKubelet   = "kubelet"

	componentManifestURL = "manifest URL" // only if configured
)

// A node holds the components of a running node.
type node struct {
	cfg     nodeconfig.Config
	in      *instance.Instance
	log     *slog.Logger
	started time.Time
	status  *control.StatusRegistry
	address netip.Addr // the address at which pods reach the node

	omittedFlags []string // of the last start

	serviceRange nodeconfig.CIDRs
	services     *serviceNetwork // nil with an external runtime

	host          *runtimehost.Host // nil with an external runtime
	api           *localapi.Server
	kubelet       *kubelet.Kubelet
	manifests     *manifestdir.Dir
	manifestURL   *manifesturl.URL // nil unless configured
	provisioner   *provisioner.Provisioner
	classes       *diskconfig.Installer
	archives      *imagedir.Dir
	objects       *applier.Applier
	problemEvents *applier.Recorder
	notifier      *sdnotify.Notifier
	metrics       *prometheus.Registry
	metricsAPI    *metricsserver.Pipeline

	apiListeners    []net.Listener // in addition to the API's own loopback listener
	kubeletListener net.Listener   // the kubelet API's loopback listener
	kubeletTLS      *kubeletTLS

	admin kubernetes.Interface // the administrator's client of the API

	prepared chan struct{} // closed once all components exist
	read     chan bool     // receives once whether the manifest directory's content is known
	readURL  chan bool     // the same for the manifest URL; nil unless configured
	ready    chan struct{} // closed by announceReady
}

// Run runs the node described by cfg, which must be complete, until ctx is done or `holdfast down`
// is requested. It returns nil after a requested stop.
func Run(ctx context.Context, cfg nodeconfig.Config) (err error) {
	isolateProcess()
	if err := doctor.Preflight(inspect.HostConfig(cfg)); err != nil {
		return err
	}
	in, release, err := openInstance(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	n := &node{
		cfg: cfg, in: in, log: cfg.Log, started: time.Now(), prepared: make(chan struct{}), read: make(chan bool, 1), ready: make(chan struct{}),
		status: control.NewStatusRegistry(componentNames(cfg)...),
	}
	if cfg.ManifestURL.IsSet() {
		n.readURL = make(chan bool, 1)
	}
	if err := n.createDirs(); err != nil {
		return err
	}
	cfg.Progress(fmt.Sprintf("starting node %s in %s", cfg.NodeName, in.Root))

	return n.serve(ctx)
}

// componentNames returns the components that the status report lists.
func componentNames(cfg nodeconfig.Config) []string {
	all := []string{componentRuntime, componentAPI, componentManifests, componentKubelet}
	if cfg.ManifestURL.IsSet() {
		all = append(all, componentManifestURL)
	}
	return all
}

// serve runs the node and its control socket. The socket opens before the components start and
// closes after they stop, so that it can report the progress of both.
func (n *node) serve(ctx context.Context) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan struct{})
	var down sync.WaitGroup
	server := control.NewServer(control.ServerConfig{
		Socket: n.in.ControlSocket(),
		Report: func(ctx context.Context) control.Report {
			r := n.fullReport(ctx)
			r.Stopping = running.Err() != nil
			r.Ready = r.Ready && !r.Stopping
			return r
		},
		Store: n.snapshot, Disks: n.serveDisks, RestartPod: n.restartPod,
		Down: func(ctx context.Context, step func(string)) error {
			down.Add(1) // before stop, because serve waits once the node has returned
			defer down.Done()
			step("stopping the agent")
			stop()
			<-ended
			return n.down(ctx, step)
		},
	})
	controlCtx, stopControl := context.WithCancel(context.WithoutCancel(ctx))
	defer stopControl()
	controlErr := make(chan error, 1)
	go func() {
		err := server.Run(controlCtx)
		stop()
		controlErr <- err
	}()
	err := n.run(running)
	if err != nil && n.host != nil {
		err = errors.Join(err, teardown.StopIdle(context.WithoutCancel(ctx), n.in, n.log))
	}
	close(ended)
	down.Wait()
	stopControl()
	return errors.Join(err, <-controlErr)
}

// run creates the components and runs them until ctx is done or one of them fails.
func (n *node) run(ctx context.Context) error {
	if err := n.prepare(ctx); err != nil {
		return err
	}
	close(n.prepared)
	var components rungroup.Group
	if n.host != nil {
		components.Add(componentRuntime, trackState(n.status, componentRuntime, n.host.Run, n.host.Ready()))
		n.services.addEarly(&components, n.host.Ready())
	}
	components.AddReady(componentAPI, trackState(n.status, componentAPI, n.api.Run, n.api.Ready()), n.api.Ready())
	for _, l := range n.apiListeners {
		components.Add("api on "+l.Addr().String(), func(ctx context.Context) error { return n.api.Serve(ctx, l) })
	}
	components.Add("problem events", n.problemEvents.Run)
	// Before manifests are applied: a claim gets the default class at creation.
	components.AddReady("storage classes", n.classes.Run, n.classes.Tried())
	components.Add("objects", n.objects.Run)
	if n.host != nil {
		// A pod that starts before the pause image is imported fails, and its backoff is much
		// longer than the import.
		components.AddReady("images", idle, n.host.Ready())
		n.services.addLate(&components)
	}
	components.Add(componentKubelet, trackState(n.status, componentKubelet, n.kubelet.Run, n.kubelet.Ready()))
	components.Add("metrics API", n.runMetricsAPI)
	components.Add("provisioner", n.runProvisioner)
	components.Add("image archives", n.archives.Run)
	components.Add(componentManifests, trackState(n.status, componentManifests, n.manifests.Run, nil))
	if n.manifestURL != nil {
		components.Add(componentManifestURL, trackState(n.status, componentManifestURL, n.manifestURL.Run, nil))
	}
	components.Add("readiness", n.announceReady)
	if n.cfg.LogFile != "" {
		components.Add("log file", logfile.New(logfile.Config{Path: n.cfg.LogFile, File: os.Stderr, Log: n.log.With("component", "logfile")}).Run)
	}
	components.Add("service manager", n.notifier.Run)
	components.Add("heap", heapkeeper.New(heapkeeper.Config{Ready: n.ready, Log: n.log.With("component", "heap")}).Run)
	return components.Run(ctx)
}

// idle is a component that only carries a readiness gate.
func idle(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func (n *node) createDirs() error {
	for path, mode := range map[string]os.FileMode{
		n.in.Path("logs", "pods"): 0o755, n.in.PodsDir(): 0o750, n.in.Path("state"): 0o700, n.in.Run(): 0o711,
		n.in.Path(imagesDir): 0o755,
	} {
		if err := os.MkdirAll(path, mode); err != nil {
			return fmt.Errorf("create the node's directories: %w", err)
		}
	}
	return n.createManifestDir()
}

// createManifestDir creates the default manifest directory at the first start.
func (n *node) createManifestDir() error {
	if n.cfg.ManifestDir != n.in.ManifestDir() {
		return nil // a user's directory may appear later, for example as a mount
	}
	if docs, _ := manifestdir.Saved(n.in.ManifestState(), apikinds.NewParser()); len(docs) > 0 {
		return nil // it has gone missing, and an empty replacement would remove the running pods
	}
	if err := os.MkdirAll(n.cfg.ManifestDir, 0o755); err != nil {
		return fmt.Errorf("create the manifest directory: %w", err)
	}
	return nil
}

// down stops the pods, and the node's unit, which would otherwise start them again.
func (n *node) down(ctx context.Context, step func(string)) error {
	if n.notifier != nil { // the pods' grace periods may exceed the unit's stop timeout
		stopping, stopped := context.WithCancel(ctx)
		var extend sync.WaitGroup
		extend.Go(func() { n.notifier.ExtendStop(stopping) })
		defer extend.Wait()
		defer stopped()
	}
	err := n.stopPods(ctx, step)
	if unit := n.cfg.Invocation.Unit; unit != "" {
		err = errors.Join(err, unit.RequestStop(ctx))
	}
	return err
}

// stopPods stops the pods and the private containerd after the node's components have returned.
func (n *node) stopPods(ctx context.Context, step func(string)) error {
	stop := func(ctx context.Context) error { return n.kubelet.StopPods(ctx, step) }
	if n.kubelet == nil {
		stop = func(context.Context) error { return nil } // startup failed before the kubelet was created
	}
	if n.host == nil {
		return stop(ctx)
	}
	return teardown.StopRuntime(ctx, n.in, n.log, step, stop)
}
