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

	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/hostpaths"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/clusterdns"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/netpolicy"
	"github.com/holdfast-dev/holdfast/internal/standalone/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// StopRuntime stops the pods of a private containerd by calling stop, and then containerd and the
// Service network. If containerd has exited or does not respond, it is started first, so that pods
// get their grace period.
func StopRuntime(ctx context.Context, in *instance.Instance, log *slog.Logger, step func(string), stop func(context.Context) error) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	cfg := nodeconfig.RuntimeHost(in, log, step)
	// These must match the configuration of a running containerd.
	cfg.Handlers = last.RuntimeHandlers
	cfg.Proxy = last.Images.Proxy
	cfg.Access = last.Network.Access(in)
	var errFind error
	cfg.RuntimeDir, errFind = runtimehost.FindRuntimeDir()
	host := runtimehost.New(cfg)
	left, err := host.HasProcesses()
	if err != nil {
		return err
	}
	if left {
		err = errFind
		started := false
		if err == nil {
			started, err = host.StopPods(ctx, stop)
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
		if !started {
			step(fmt.Sprintf("cannot start containerd; signalling the containers directly: %v", err))
			err = host.Terminate(ctx, runtimehost.DefaultGrace)
		}
	}
	step("stopping containerd")
	if err = errors.Join(err, host.Stop(ctx)); err == nil {
		err = unmountVolumes(in, last)
	}
	return errors.Join(err, stopServices(ctx, in))
}

// StopIdle stops a private containerd that has no pods, and the Service network, so that an agent
// that fails leaves no process behind without need.
func StopIdle(ctx context.Context, in *instance.Instance, log *slog.Logger) error {
	host := runtimehost.New(nodeconfig.RuntimeHost(in, log, nil))
	if busy, err := host.HasPods(); busy || err != nil {
		return err
	}
	return errors.Join(host.Stop(ctx), stopServices(ctx, in))
}

// stopServices stops the DNS server, releases the Service range and the host ports of Services,
// removes the rules of NetworkPolicies, and releases the standard paths.
func stopServices(ctx context.Context, in *instance.Instance) error {
	errs := []error{clusterdns.Stop(ctx, in.DNSDir()), serviceproxy.Remove(ctx, serviceproxy.Network{ID: in.ID, Bridge: in.Bridge(), PodSubnet: in.Subnet})}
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
	return errors.Join(downLocked(ctx, in, step), release())
}

func downLocked(ctx context.Context, in *instance.Instance, step func(string)) error {
	last, err := nodeconfig.LoadSaved(in)
	if err != nil {
		return err
	}
	if err := hold.ThawAll(ctx, in); err != nil { // a frozen process handles no signal
		step("cannot thaw the pods: " + err.Error())
	}
	if external := last.ContainerRuntimeEndpoint; external != "" {
		if !isListening(ctx, external) {
			step("no runtime is listening at " + external + "; its containers are left as they are")
			return nil
		}
		if err := kubelet.StopAll(ctx, external, step); err != nil { // an external runtime keeps running
			return err
		}
		return unmountVolumes(in, last)
	}
	endpoint := runtimehost.New(nodeconfig.RuntimeHost(in, slog.New(slog.DiscardHandler), nil)).Endpoint()
	return StopRuntime(ctx, in, slog.New(slog.DiscardHandler), step, func(ctx context.Context) error {
		return kubelet.StopAll(ctx, endpoint, step)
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
