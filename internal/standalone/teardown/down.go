// Package teardown stops the pods and the private containerd of a standalone
// node (`holdfast down`), and removes the node from its host (`holdfast
// uninstall`).
package teardown

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/freeze"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/network/netpolicy"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
)

// StopRuntime stops the pods of the node's own containerd by calling stop. It then stops containerd and
// the Service network. If containerd has exited or does not respond, it is started first, so that pods get
// their grace period. step receives the messages of progress.
func StopRuntime(ctx context.Context, in *instance.Instance, log *slog.Logger, step func(string), stop func(context.Context) error) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	cfg := nodeconfig.RuntimeHost(in, log, step)
	// These settings must match the configuration of a running containerd.
	cfg.Handlers = last.RuntimeHandlers
	cfg.Proxy = last.Images.Proxy
	cfg.MaxConcurrentDownloads = last.Images.MaxConcurrentDownloads
	cfg.Access = last.Network.Access()
	runtimeDir, errFind := runtimehost.FindRuntimeDir()
	cfg.RuntimeDir = runtimeDir
	host := runtimehost.New(cfg)

	hasProcesses, err := host.HasProcesses()
	if err != nil {
		return err
	}
	var errPods error
	if hasProcesses {
		containerdRuns := false
		if errFind != nil {
			errPods = errFind
		} else {
			containerdRuns, errPods = host.StopPods(ctx, stop)
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), errPods)
		}
		if !containerdRuns {
			step(fmt.Sprintf("cannot start containerd; signalling the containers directly: %v", errPods))
			errPods = host.Terminate(ctx, runtimehost.DefaultGrace)
		}
	}

	// containerd and the Service network are stopped even after a failure, so that no process remains.
	step("stopping containerd")
	errRuntime := host.Stop(ctx)
	var errVolumes error
	if errPods == nil && errRuntime == nil { // Otherwise a pod may still use its volumes.
		errVolumes = UnmountVolumes(ctx, in, last)
	}
	errServices := stopServices(ctx, in)
	return errors.Join(errPods, errRuntime, errVolumes, errServices)
}

// StopIdle stops a private containerd that has no pods, and the Service network, so that an agent
// that fails leaves no process behind without need.
func StopIdle(ctx context.Context, in *instance.Instance, log *slog.Logger) error {
	host := runtimehost.New(nodeconfig.RuntimeHost(in, log, nil))
	hasPods, err := host.HasPods()
	if err != nil {
		return err
	}
	if hasPods {
		return nil
	}

	errRuntime := host.Stop(ctx)
	errServices := stopServices(ctx, in)
	return errors.Join(errRuntime, errServices)
}

// Kill kills the containers of the private containerd, whatever process is stopping them.
func Kill(ctx context.Context, in *instance.Instance) error {
	return runtimehost.New(nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil)).Kill(ctx)
}

// stopServices stops the DNS server, releases the Service range and the host ports of Services,
// removes the rules of NetworkPolicies, and releases the standard paths. These steps are independent,
// so each of them runs even if another has failed.
func stopServices(ctx context.Context, in *instance.Instance) error {
	var errs []error
	errs = append(errs, clusterdns.Stop(ctx, in.DNSDir()))
	errs = append(errs, serviceproxy.Remove(ctx, serviceproxy.Network{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.Subnet}))
	errs = append(errs, netpolicy.Remove(in.ID))
	if in.SubnetIPv6.IsValid() && podnet.HasIPv6() {
		errs = append(errs, serviceproxy.Remove(ctx, serviceproxy.Network{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.SubnetIPv6}))
	}
	errs = append(errs, hostpaths.New(nodeconfig.HostPaths(in)).Release())
	return errors.Join(errs...)
}

// Down stops the pods and the private containerd of an instance whose agent is not running, for
// example after a crash.
func Down(ctx context.Context, in *instance.Instance, step func(string)) error {
	release, err := in.Lock()
	if err != nil {
		return err
	}
	err = DownLocked(ctx, in, step)
	// An agent that "holdfast down" has stopped has made the record already.
	if last, _ := lastrun.Read(in.Root); err == nil && last.End != lastrun.Down {
		RecordData(ctx, in, step)
	}
	return errors.Join(err, release())
}

// DownLocked is Down for a caller that holds the instance's lock.
func DownLocked(ctx context.Context, in *instance.Instance, step func(string)) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}

	// A frozen process handles no signal, so it could not stop gracefully.
	if err := freeze.ThawAll(ctx, in); err != nil {
		step("cannot thaw the pods: " + err.Error())
	}

	if external := last.ContainerRuntimeEndpoint; external != "" {
		if !isListening(ctx, external) {
			step("no runtime is listening at " + external + "; its containers are left as they are")
			return nil
		}
		if err := kubelet.StopAll(ctx, external, in.KubeletDir(), step); err != nil { // The external runtime itself is left running.
			return err
		}
		return UnmountVolumes(ctx, in, last)
	}

	log := slog.New(slog.DiscardHandler)
	endpoint := runtimehost.New(nodeconfig.RuntimeHost(in, log, nil)).Endpoint()
	return StopRuntime(ctx, in, log, step, func(ctx context.Context) error {
		return kubelet.StopAll(ctx, endpoint, in.KubeletDir(), step)
	})
}

// isListening reports whether a runtime accepts connections at endpoint.
func isListening(ctx context.Context, endpoint string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(endpoint, "unix://"))
	if err != nil {
		return false
	}
	return conn.Close() == nil
}
