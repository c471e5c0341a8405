package network

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/kubernetes"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/network/netpolicy"
)

// newEnforcer creates the enforcer of NetworkPolicies. It also returns the enforcer's connection to the
// runtime, which is idle until a policy exists.
func newEnforcer(cfg ServicesConfig, client kubernetes.Interface) (*netpolicy.Enforcer, *grpc.ClientConn, error) {
	runtime, err := grpc.NewClient(cfg.RuntimeEndpoint,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)), // containerd may be restarting
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, MaxDelay: time.Second},
			MinConnectTimeout: 20 * time.Second,
		}))
	if err != nil {
		return nil, nil, fmt.Errorf("connect to the container runtime: %w", err)
	}

	in := cfg.Instance
	report := cfg.Status.Reporter("network policies", health.Node(cfg.Node.NodeName))
	reportGuard := cfg.Status.Reporter("guard of network policies", health.Node(cfg.Node.NodeName))
	enforcer, err := netpolicy.New(netpolicy.Config{
		ID:           in.ID,
		Bridge:       in.Bridge(),
		Subnets:      podnet.Net{Subnet: in.Subnet, SubnetIPv6: in.SubnetIPv6}.Subnets(),
		API:          netip.AddrPortFrom(in.Gateway(), uint16(cfg.APIPort)),
		APIClusterIP: cfg.ServiceRange.IPv4.Addr().Next(),
		Client:       client,
		APIFailed:    cfg.APIFailed,
		Runtime:      runtimeapi.NewRuntimeServiceClient(runtime),
		PortOf:       cfg.PortOf,
		Report:       func(err error) { report(policyProblems(err)) },
		ReportGuard:  func(err error) { reportGuard(guardProblems(err)) },
		Log:          cfg.Log.With("component", "netpolicy"),
	})
	return enforcer, runtime, err
}

func policyProblems(err error) []health.Problem {
	if err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.NetworkPolicyFailed,
		Severity: health.Error,
		Message:  "cannot enforce NetworkPolicies, so the pods that they select do not start: " + err.Error(),
		Hint:     "enforcement needs a running containerd, and br_netfilter and nf_tables in the kernel; to run pods without isolation, set network.enforcePolicies to false",
	}}
}

func guardProblems(err error) []health.Problem {
	if err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.NetworkPolicyUnguarded,
		Severity: health.Warning,
		Message:  "NetworkPolicies are enforced, but a container with NET_RAW can evade them by sending from another pod's address: " + err.Error(),
		Hint:     "use a kernel that has the bridge or the netdev family of nf_tables, or drop the capabilities NET_RAW and NET_ADMIN in all pods",
	}}
}

// runPolicies enforces NetworkPolicies, or reports that they have no effect. It closes ready once no pod can
// start before its policies are known.
func (s *Services) runPolicies(ctx context.Context, ready chan<- struct{}) error {
	defer func() { _ = s.runtime.Close() }() // nothing is buffered
	if !s.cfg.Node.Network.EnforcesPolicies() {
		if err := netpolicy.Remove(s.cfg.Instance.ID); err != nil {
			s.cfg.Log.Error("NetworkPolicies stay in effect although enforcement is off", "err", err)
		}
		close(ready)
		return ReportUnenforced(ctx, s.cfg.Node, s.client, s.cfg.Status)
	}
	done := make(chan error, 1)
	go func() { done <- s.policies.Run(ctx) }()
	select {
	case <-s.policies.Ready():
		close(ready)
	case <-ctx.Done():
	}
	return <-done
}

// Intercept is a gRPC interceptor for the kubelet's calls of the runtime. It delays a pod's
// containers until its NetworkPolicies apply.
func (s *Services) Intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if !s.cfg.Node.Network.EnforcesPolicies() {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	return s.policies.Intercept(ctx, method, req, reply, conn, invoke, opts...)
}

// SetManifests applies the NetworkPolicies among the manifest directory's documents. It must be
// called before the kubelet gets their pods.
func (s *Services) SetManifests(documents []manifest.Document) {
	var policies []*networkingv1.NetworkPolicy
	for _, d := range documents {
		if policy, ok := d.Object.(*networkingv1.NetworkPolicy); ok {
			policies = append(policies, policy)
		}
	}
	s.policies.SetManifests(policies)
}
