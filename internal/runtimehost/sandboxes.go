package runtimehost

import (
	"cmp"
	"context"
	_ "embed" // the seccomp profile

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/shimgroup"
)

// DefaultPodsPerShim saves nine tenths of the shims' fixed memory, and limits the pods that restart
// when a shim is killed.
const DefaultPodsPerShim = 10

// Interceptors returns the interceptors for the kubelet's connection to containerd. They make the
// sandboxes of the default handler cheaper: these share shims, and get a small seccomp profile.
func (h *Host) Interceptors() []grpc.UnaryClientInterceptor {
	groups := shimgroup.New(shimgroup.Config{
		Size: cmp.Or(h.cfg.PodsPerShim, DefaultPodsPerShim), Applies: isDefaultHandler, Responds: h.cfg.shimResponds,
	})
	return []grpc.UnaryClientInterceptor{h.cfg.confinePause, groups.Intercept}
}

func isDefaultHandler(name string) bool { return name == "" || name == DefaultHandler }

// pauseSeccomp is the part of containerd's default seccomp profile that pause needs, and runc just
// before it executes pause. clone may only create threads. Other system calls fail with ENOSYS, for
// which both have fallbacks. Compiling the default profile would take a tenth of a pod's start.
//
//go:embed pause-seccomp.json
var pauseSeccomp []byte

// confinePause replaces the default seccomp profile of a new sandbox with pauseSeccomp. Containers
// have their own profiles.
func (c Config) confinePause(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if run, ok := req.(*runtimeapi.RunPodSandboxRequest); ok && isDefaultHandler(run.GetRuntimeHandler()) {
		run = proto.CloneOf(run)
		if p := run.GetConfig().GetLinux().GetSecurityContext().GetSeccomp(); p != nil && p.GetProfileType() == runtimeapi.SecurityProfile_RuntimeDefault {
			p.ProfileType, p.LocalhostRef = runtimeapi.SecurityProfile_Localhost, c.pauseSeccompFile()
		}
		req = run
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}
