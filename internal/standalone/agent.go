package standalone

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/controlsocket"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
	"github.com/holdfast-dev/holdfast/internal/standalone/teardown"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

// Run runs the node described by cfg, until ctx is done or `holdfast down` is requested. It returns nil
// after a requested stop. cfg must have its defaults; see [nodeconfig.Config.Complete].
func Run(ctx context.Context, cfg nodeconfig.Config) (err error) {
	isolateProcess()
	ReleaseReserve(cfg.RootDir)
	if err := doctor.Preflight(inspect.HostConfig(cfg)); err != nil {
		return err
	}
	if err := prepareContainer(); err != nil {
		return err
	}
	in, release, err := openInstance(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	if err := upgrade.CheckCharts(in); err != nil {
		return err
	}

	previous, _ := lastrun.Read(in.Root) // A new node has no record of a previous run.
	lastrun.Begin(in.Root)
	a := new(agent)
	defer func() {
		end := lastrun.Signal
		if a.downRequested.Load() {
			end = lastrun.Down
		}
		lastrun.Finish(in.Root, end, err)
	}()
	cfg.Progress(fmt.Sprintf("starting node %s in %s", cfg.NodeName, in.Root))
	a.env, err = newEnvironment(cfg, in, previous)
	if err != nil {
		return err
	}
	return a.serve(ctx)
}

// ReleaseReserve frees the disk space that the store of the node in root has reserved, as far as a
// start needs it.
func ReleaseReserve(root string) { etcdstore.ReleaseReserve(filepath.Join(root, "etcd")) }

// An agent is the process that runs a node. Its control socket opens before the node is created and
// closes after the node has stopped, so that it can report the progress of both.
type agent struct {
	env  *environment
	node atomic.Pointer[node] // nil until the node is created

	downRequested atomic.Bool // set by "holdfast down"
}

// errNotReady is the response to requests that need a ready node.
var errNotReady = errors.New(`the node is not ready: see "holdfast status"`)

// stopTimeout returns how long "holdfast down" waits for the node's components. The pods' grace periods follow,
// and get most of the time until a deadline.
func stopTimeout(ctx context.Context) time.Duration {
	const limit = 30 * time.Second
	if deadline, ok := ctx.Deadline(); ok {
		return min(limit, time.Until(deadline)/3)
	}
	return limit
}

var errStopTimeout = errors.New("the agent did not stop in time")

// serve runs the node and its control socket.
func (a *agent) serve(ctx context.Context) error {
	running, stop := context.WithCancel(ctx)
	defer stop()
	nodeReturned := make(chan struct{})
	abandoned := make(chan struct{})
	abandon := sync.OnceFunc(func() { close(abandoned) })
	var downCalls sync.WaitGroup
	server := control.NewServer(control.ServerConfig{
		Socket:         a.env.in.ControlSocket(),
		Report:         func(ctx context.Context) control.Report { return a.report(ctx, running, true) },
		Downloads:      a.downloads,
		PruneDownloads: a.pruneDownloads,
		Store:          a.snapshot,
		Disks:          a.serveDisks,
		RestartPod:     a.restartPod,
		Rollback:       a.rollBack,
		Applications:   a.applications,
		ReplaceAdmin:   a.replaceAdmin,
		ImagesLoaded:   a.imagesLoaded,

		StaticHostVolumes: a.staticHostVolumes,

		FetchRepository:  a.fetchRepository,
		ForgetRepository: a.forgetRepository,

		Down: func(ctx context.Context, step func(string)) error {
			downCalls.Add(1) // This must precede stop, because serve calls downCalls.Wait as soon as the node has returned.
			defer downCalls.Done()
			a.recordHostPaths(ctx, step)
			recordData := a.prepareDownRecord(ctx, step)
			a.downRequested.Store(true)
			step("stopping the agent")
			stop()
			select {
			case <-nodeReturned:
				if err := a.down(ctx, step); err != nil {
					return err
				}
				recordData()
				return nil
			case <-time.After(stopTimeout(ctx)):
				step(errStopTimeout.Error() + "; it exits, and the pods are stopped without it")
				abandon()
				return control.ErrStopping
			}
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

	nodeErr := make(chan error, 1)
	go func() { // If the node is abandoned, this goroutine ends with the process.
		defer close(nodeReturned)
		err := a.runNode(running)
		if err != nil && !a.env.externalRuntime() {
			// A start that has failed must not leave a containerd behind that runs no pods.
			err = errors.Join(err, teardown.StopIdle(context.WithoutCancel(ctx), a.env.in, a.env.log))
		}
		nodeErr <- err
	}()
	var err error
	select {
	case err = <-nodeErr:
	case <-abandoned:
		err = errStopTimeout
	}

	downCalls.Wait()
	stopControl()
	return errors.Join(err, <-controlErr)
}

func (a *agent) runNode(running context.Context) error {
	n, err := newNode(running, a.env)
	if err != nil {
		return err
	}
	n.api.Handle(statusapi.Path, statusapi.Handler(statusapi.Config{
		Status:          n.apiStatus,
		Report:          func(ctx context.Context, withLogs bool) control.Report { return a.report(ctx, running, withLogs) },
		Outline:         n.outline,
		MayReadLogs:     n.api.MayReadLogs,
		Downloads:       a.downloads,
		Applications:    a.applications,
		FetchRepository: a.fetchRepository,
	}))
	a.node.Store(n)
	return n.run(running)
}

// readyNode returns the node, or errNotReady.
func (a *agent) readyNode() (*node, error) {
	if n := a.node.Load(); n != nil && n.isReady() {
		return n, nil
	}
	return nil, errNotReady
}

// report returns the status for a command. running is the context of the node.
func (a *agent) report(ctx, running context.Context, withLogs bool) (r control.Report) {
	if n := a.node.Load(); n != nil {
		r = n.fullReport(ctx, withLogs)
	} else {
		r = a.env.baseReport()
	}
	r.Stopping = running.Err() != nil
	r.Ready = r.Ready && !r.Stopping
	return r
}

// snapshot writes a snapshot of the store.
func (a *agent) snapshot(w io.Writer) error {
	n := a.node.Load()
	if n == nil {
		return localapi.ErrNoStore
	}
	return n.api.Snapshot(w)
}

// serveDisks serves "holdfast disks".
func (a *agent) serveDisks(w http.ResponseWriter, r *http.Request) {
	n, err := a.readyNode()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	controlsocket.Handler(n.storage.provisioner).ServeHTTP(w, r)
}

// restartPod restarts a pod. The name of a static pod may omit the suffix with the node's name.
func (a *agent) restartPod(ctx context.Context, namespace, name string) error {
	n, err := a.readyNode()
	if err != nil {
		return err
	}
	nodeName := a.env.cfg.NodeName
	pod := findPod(n.kubelet.Pods(), namespace, name, nodeName)
	if pod == nil {
		return fmt.Errorf(`no such pod on node %s: "holdfast status" lists them`, nodeName)
	}
	if data := n.sources.imageData(ctx, pod); len(data) > 0 {
		return fmt.Errorf(`container %s would lose its files in %s, which are in a VOLUME of its image; "holdfast status" shows how to keep them`, data[0].Container, data[0].Path)
	}
	return n.kubelet.RestartPod(ctx, pod)
}

// findPod returns the pod called name, or else the pod called name-nodeName, as the node names a
// static pod. It returns nil if neither exists.
func findPod(pods []*v1.Pod, namespace, name, nodeName string) *v1.Pod {
	for _, candidate := range []string{name, name + "-" + nodeName} {
		for _, pod := range pods {
			if pod.Namespace == namespace && pod.Name == candidate {
				return pod
			}
		}
	}
	return nil
}

// down stops the pods. It also stops the node's systemd unit, which would otherwise start them again.
// The node's components must have returned. step receives progress messages.
func (a *agent) down(ctx context.Context, step func(string)) error {
	err := a.stopPods(ctx, step)
	if unit := a.env.cfg.Invocation.Unit; unit != "" {
		// The unit is stopped even if some pods were not, because it would otherwise restart the node.
		err = errors.Join(err, unit.RequestStop(ctx))
	}
	return err
}

func (a *agent) stopPods(ctx context.Context, step func(string)) error {
	n := a.node.Load()
	if n == nil { // There is no kubelet, but the pods of an earlier agent may run.
		return teardown.DownLocked(ctx, a.env.in, step)
	}

	// The pods' grace periods may exceed the unit's stop timeout.
	extendCtx, stopExtending := context.WithCancel(ctx)
	var extend sync.WaitGroup
	extend.Go(func() { n.serviceManager.ExtendStop(extendCtx) })
	defer extend.Wait()
	defer stopExtending()

	stop := func(ctx context.Context) error { return n.kubelet.StopPods(ctx, step) }
	if a.env.externalRuntime() {
		if err := stop(ctx); err != nil {
			return err
		}
		return teardown.UnmountVolumes(ctx, a.env.in, a.env.cfg)
	}
	return teardown.StopRuntime(ctx, a.env.in, a.env.log, step, stop)
}
