package netpolicy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// errNotListed is the reason why the rules cannot be updated before the API has listed its policies.
var errNotListed = errors.New("the API is unavailable")

// Intercept is a gRPC interceptor for the kubelet's calls of the runtime. It delays the creation of
// a container until the rules cover the pod. If they cannot be applied, the creation fails for the
// pods that a policy selects.
func (e *Enforcer) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	switch req := req.(type) {
	case *runtimeapi.CreateContainerRequest:
		if err := e.protect(ctx, req.GetSandboxConfig()); err != nil {
			return err
		}
	case *runtimeapi.StopPodSandboxRequest:
		defer e.changed.Notify() // its addresses are released
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}

// protect waits until the rules cover a sandbox. It returns an error only if the rules cannot be applied and
// a policy selects the pod.
func (e *Enforcer) protect(ctx context.Context, config *runtimeapi.PodSandboxConfig) error {
	policies := e.policies()
	network := config.GetLinux().GetSecurityContext().GetNamespaceOptions().GetNetwork()
	if len(policies) == 0 || network == runtimeapi.NamespaceMode_NODE {
		return nil
	}

	// A pod that no policy selects waits too, because it may be the peer of a selected pod.
	err := errNotListed
	if e.syncing.Load() {
		err = e.syncNow(ctx)
	}
	if err == nil {
		return nil
	}

	namespace := config.GetMetadata().GetNamespace()
	podLabels := labels.Set(config.GetLabels())
	i := slices.IndexFunc(policies, func(p *networkingv1.NetworkPolicy) bool {
		return p.Namespace == namespace && selector(&p.Spec.PodSelector).Matches(podLabels)
	})
	if i < 0 {
		return nil
	}
	return fmt.Errorf("apply NetworkPolicy %q: %w", policies[i].Name, err)
}
