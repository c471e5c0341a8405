package shimgroup

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Intercept is a [grpc.UnaryClientInterceptor] for the connection through which all sandboxes are
// started and stopped. It overrides an Annotation that a pod's author has set.
func (gs *Groups) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	switch req := req.(type) {
	case *runtimeapi.RunPodSandboxRequest:
		if gs.cfg.Applies(req.GetRuntimeHandler()) {
			return gs.start(ctx, podOf(req.GetConfig().GetMetadata()), func(group string) (string, error) {
				err := invoke(ctx, method, inGroup(req, group), reply, conn, opts...)
				return reply.(*runtimeapi.RunPodSandboxResponse).GetPodSandboxId(), err
			})
		}
	case *runtimeapi.StopPodSandboxRequest:
		gs.leave(ctx, req.GetPodSandboxId())
	case *runtimeapi.RemovePodSandboxRequest: // also stops it
		gs.leave(ctx, req.GetPodSandboxId())
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}

// inGroup returns a copy of req that names a group.
func inGroup(req *runtimeapi.RunPodSandboxRequest, group string) *runtimeapi.RunPodSandboxRequest {
	req = proto.CloneOf(req)
	proto.Merge(req, &runtimeapi.RunPodSandboxRequest{
		Config: &runtimeapi.PodSandboxConfig{Annotations: map[string]string{Annotation: group}},
	})
	return req
}
