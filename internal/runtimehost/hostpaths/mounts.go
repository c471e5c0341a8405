package hostpaths

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// Intercept is a [grpc.UnaryClientInterceptor] for the kubelet's connection to the runtime. If a
// container mounts a standard path, Intercept also mounts the node's own path in it. Symlinks and the
// kubelet's requests to a CSI driver refer to the node's own path.
func (p *Paths) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if create, ok := req.(*runtimeapi.CreateContainerRequest); ok {
		if extra := p.extraMounts(create.GetConfig().GetMounts()); len(extra) > 0 {
			create = proto.CloneOf(create)
			create.Config.Mounts = append(create.Config.Mounts, extra...)
			req = create
		}
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}

func (p *Paths) extraMounts(mounts []*runtimeapi.Mount) []*runtimeapi.Mount {
	all := slices.Clone(mounts)
	for _, m := range mounts {
		own := p.ownPath(filepath.Clean(m.GetHostPath()))
		isAtOwnPath := func(other *runtimeapi.Mount) bool { return filepath.Clean(other.GetContainerPath()) == own }
		if own == "" || slices.ContainsFunc(all, isAtOwnPath) {
			continue
		}
		extra := proto.CloneOf(m) // inherits options such as read-only
		extra.HostPath = own
		extra.ContainerPath = own
		all = append(all, extra)
	}
	return all[len(mounts):]
}

// ownPath returns the node's own path that a container needs in addition to a standard path, or "".
func (p *Paths) ownPath(path string) string {
	// The directory of a driver's own socket needs no second mount.
	forVolumes := path == varLibKubelet || path == varLibKubelet+"/plugins" ||
		fspath.Within(path, varLibKubelet+"/pods") || fspath.Within(path, varLibKubelet+"/plugins/kubernetes.io")
	forLogs := path == varLog || path == containerLinks
	switch {
	case forVolumes && p.kubelet.owned():
		return filepath.Join(p.kubelet.own, strings.TrimPrefix(path, varLibKubelet))
	case forLogs && p.logs.owned():
		return filepath.Join(p.logs.own, "pods")
	default:
		return ""
	}
}
