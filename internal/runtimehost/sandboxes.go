package runtimehost

import (
	"cmp"
	"context"
	_ "embed" // the seccomp profile
	"errors"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/shimgroup"
)

// DefaultPodsPerShim is how many pods share a shim by default. It saves nine tenths of the shims' fixed
// memory, and limits the pods that restart when a shim is killed.
const DefaultPodsPerShim = 10

// Interceptors returns the interceptors for the kubelet's connection to containerd. They make the
// sandboxes of the default handler cheaper, by sharing shims and by using a small seccomp profile.
// They also report the exits that the shims have recorded, detect when a hung shim blocks the kubelet, note removals,
// make pulls resumable, and give each mirror its own credentials.
func (h *Host) Interceptors() []grpc.UnaryClientInterceptor {
	groups := shimgroup.New(shimgroup.Config{
		Size:     cmp.Or(h.cfg.PodsPerShim, DefaultPodsPerShim),
		Applies:  h.cfg.sharesShims,
		Responds: h.cfg.shimResponds,
		Existing: h.readySandboxes,
		Outdated: h.cfg.shimIsOutdated,
	})
	return []grpc.UnaryClientInterceptor{
		h.cfg.confinePause, groups.Intercept, h.shims.intercept, h.cfg.restoreExit, h.cfg.reportEarlyExit, h.noteRemovals, h.trackPull,
		h.cfg.Registries.Interceptor(h.cfg.certsDir(), h.cfg.logFile()),
	}
}

func (h *Host) readySandboxes(ctx context.Context) ([]*runtimeapi.PodSandbox, error) {
	conn, err := h.connect()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.probeTimeout)
	defer cancel()
	resp, err := runtimeapi.NewRuntimeServiceClient(conn).ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{
		Filter: &runtimeapi.PodSandboxFilter{State: &runtimeapi.PodSandboxStateValue{State: runtimeapi.PodSandboxState_SANDBOX_READY}},
	})
	return resp.GetItems(), errors.Join(err, conn.Close())
}

// shimIsOutdated reports whether the binary of a task's shim has been replaced since it started.
func (c Config) shimIsOutdated(task string) bool {
	running, errRunning := os.Stat(procPath(c.shimPID(task), "exe"))
	current, errCurrent := os.Stat(c.binary(bundledShim))
	return errRunning != nil || errCurrent != nil || !os.SameFile(running, current)
}

// sharesShims reports whether the sandboxes of a runtime handler share shims. The default handler and runc
// can share a shim even if they differ, because a shim can run each container with another OCI runtime.
func (c Config) sharesShims(handler string) bool {
	return handler == "" || handler == bundledHandler || handler == c.defaultHandler()
}

// usesRunc reports whether a handler is the bundled runc.
func (c Config) usesRunc(handler string) bool {
	return cmp.Or(handler, c.defaultHandler()) == bundledHandler
}

// pauseSeccomp is a small seccomp profile for pause, the process of a sandbox. Compiling containerd's
// default profile would take a tenth of a pod's start.
//
// It is the part of the default profile that pause needs, and that runc needs just before it executes
// pause. clone may only create threads. Other system calls fail with ENOSYS, for which pause and runc
// have fallbacks.
//
//go:embed pause-seccomp.json
var pauseSeccomp []byte

// confinePause replaces the default seccomp profile of a new sandbox with pauseSeccomp. Containers
// have their own profiles.
func (c Config) confinePause(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if run, ok := req.(*runtimeapi.RunPodSandboxRequest); ok && c.usesRunc(run.GetRuntimeHandler()) {
		run = proto.CloneOf(run)
		p := run.GetConfig().GetLinux().GetSecurityContext().GetSeccomp()
		if p != nil && p.GetProfileType() == runtimeapi.SecurityProfile_RuntimeDefault {
			p.ProfileType = runtimeapi.SecurityProfile_Localhost
			p.LocalhostRef = c.pauseSeccompFile()
		}
		req = run
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}
