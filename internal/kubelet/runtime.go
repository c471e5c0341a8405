package kubelet

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/systemoom"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/pleg"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// runtimeGroup contains the client of the container runtime and the state observed through it.
type runtimeGroup struct {
	conn      *grpc.ClientConn
	imageConn *grpc.ClientConn // nil if the runtime is also the image service

	client *cri.Runtime
	cache  *observed.Cache
	// pleg is the pod lifecycle event generator, which lists the runtime's pods and fills cache.
	pleg *pleg.Generator
	// inspected is notified when cache has a new status. The log rotator is its only receiver.
	inspected notify.Signal
	// oomVictims receives the OOM kills in the kernel's log, for the inspections.
	oomVictims *systemoom.Victims
}

// dialRuntime returns the group for the endpoints in cfg. The connections open at their first call.
func dialRuntime(cfg *Config) (*runtimeGroup, error) {
	withMetrics := cri.NewOperations(cfg.Metrics).Option()
	withInterceptors := grpc.WithChainUnaryInterceptor(cfg.RuntimeInterceptors...)
	conn, err := cri.Dial(cfg.RuntimeEndpoint, withMetrics, withInterceptors)
	if err != nil {
		return nil, fmt.Errorf("container runtime %s: %w", cfg.RuntimeEndpoint, err)
	}
	var imageConn *grpc.ClientConn
	if cfg.ImageEndpoint != "" && cfg.ImageEndpoint != cfg.RuntimeEndpoint {
		imageConn, err = cri.Dial(cfg.ImageEndpoint)
		if err != nil {
			err = fmt.Errorf("image service %s: %w", cfg.ImageEndpoint, err)
			return nil, errors.Join(err, conn.Close())
		}
	}
	return newRuntimeGroup(cfg, conn, imageConn), nil
}

func newRuntimeGroup(cfg *Config, conn, imageConn *grpc.ClientConn) *runtimeGroup {
	client := cri.New(conn, cri.Config{Timeout: cfg.RuntimeTimeout, ImageConn: imageConn, Log: cfg.logger("cri")})
	cache := observed.NewCache()
	inspected := notify.NewSignal()
	oomVictims := &systemoom.Victims{}
	generator := pleg.New(pleg.Config{
		Runtime:    withMarks(cfg, client, oomVictims),
		Cache:      cache,
		Inspected:  inspected,
		Threshold:  cfg.PLEGThreshold,
		Registerer: cfg.Metrics,
		Log:        cfg.logger("pleg"),
	})
	return &runtimeGroup{conn: conn, imageConn: imageConn, client: client, cache: cache, pleg: generator, inspected: inspected, oomVictims: oomVictims}
}

func (g *runtimeGroup) close() error {
	err := g.conn.Close()
	if g.imageConn != nil {
		err = errors.Join(err, g.imageConn.Close())
	}
	return err
}

// refresh requests an inspection of a pod that counts as newer than this call. On a coarse clock, an inspection
// within the same tick would not count, and the pod's worker would wait for the next relist.
func (g *runtimeGroup) refresh(uid types.UID) {
	if called := time.Now(); !time.Now().After(called) {
		<-time.After(time.Microsecond) // fires at the next tick
	}
	g.pleg.Trigger(uid)
}

// listedRecently reports whether the runtime was relisted recently, so that the cache can be trusted.
func (g *runtimeGroup) listedRecently() bool { return g.pleg.Healthy() == nil }

// awaitStateChange returns true when the connection to the runtime is lost or restored, and false when ctx is done.
func (g *runtimeGroup) awaitStateChange(ctx context.Context) bool {
	return g.conn.WaitForStateChange(ctx, g.conn.GetState())
}

// lastStatus returns the last known status of a pod, also if its last inspection has failed. The pod's worker
// reports that failure.
func (g *runtimeGroup) lastStatus(uid types.UID) *observed.Status {
	status, _ := g.cache.Get(uid)
	return status
}

// isRunning reports whether any part of a pod is running.
func (g *runtimeGroup) isRunning(uid types.UID) bool { return g.lastStatus(uid).Running() }

// runningContainerIDs returns the IDs of a pod's running containers.
func (g *runtimeGroup) runningContainerIDs(uid types.UID) (ids []string) {
	status := g.lastStatus(uid)
	for i := range status.Containers {
		if c := &status.Containers[i]; c.State == observed.Running {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

// exitedContainers returns the names of a pod's exited containers, by ID.
func (g *runtimeGroup) exitedContainers(uid types.UID) map[string]string {
	status := g.lastStatus(uid)
	names := map[string]string{}
	for i := range status.Containers {
		if c := &status.Containers[i]; c.State == observed.Exited {
			names[c.ID] = c.Name
		}
	}
	return names
}

// runningContainers returns the cached status of every running container.
func (g *runtimeGroup) runningContainers() []observed.ContainerStatus {
	var running []observed.ContainerStatus
	for _, pod := range g.pleg.Pods() {
		for _, c := range g.lastStatus(pod.UID).Containers {
			if c.State == observed.Running {
				running = append(running, c)
			}
		}
	}
	return running
}

// errNoImageFS is returned by imageSpace while the runtime is still starting.
var errNoImageFS = errors.New("the container runtime reports no image filesystem")

// imageSpace returns the capacity and free space of the image filesystem.
func (g *runtimeGroup) imageSpace(ctx context.Context) (imagegc.Space, error) {
	info, err := g.client.ImageFS(ctx)
	if err != nil {
		return imagegc.Space{}, err
	}
	filesystems := info.GetImageFilesystems()
	if len(filesystems) == 0 {
		return imagegc.Space{}, errNoImageFS
	}
	var space imagegc.Space
	space.Capacity, space.Available, err = hoststats.Space(filesystems[0].GetFsId().GetMountpoint())
	return space, err
}

// cgroupDriver returns the cgroup driver to use. As upstream, the runtime's driver takes precedence
// over the configured one. If none is configured, the runtime is not queried.
func (g *runtimeGroup) cgroupDriver(ctx context.Context, configured string) (podcgroup.Driver, error) {
	if configured == "" {
		return podcgroup.Driver{}, nil
	}
	info, err := g.client.Version(ctx)
	if err != nil {
		return podcgroup.Driver{}, err
	}
	driver := podcgroup.Driver{Runtime: info.GetRuntimeName(), Systemd: configured == "systemd"}
	reported, known, err := g.client.CgroupDriver(ctx)
	if known {
		driver.Systemd = reported == runtimeapi.CgroupDriver_SYSTEMD
	}
	return driver, err
}
