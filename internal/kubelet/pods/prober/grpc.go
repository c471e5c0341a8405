package prober

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podconn"
)

// probeGRPC runs a gRPC probe, which succeeds if the health service reports SERVING.
func (h *Handler) probeGRPC(ctx context.Context, action *v1.GRPCAction, c *v1.Container, podIP string, timeout time.Duration) (bool, string, error) {
	addr, err := podconn.Address("", intstr.FromInt32(action.Port), c, podIP)
	if err != nil {
		return false, "", err
	}
	creds := insecure.NewCredentials()
	if action.Mode != nil && *action.Mode == v1.GRPCProbeModeTLS {
		creds = credentials.NewTLS(&tls.Config{InsecureSkipVerify: true}) // as for HTTPS
	}

	conn, err := grpc.NewClient("passthrough:///"+addr,
		grpc.WithUserAgent(podconn.UserAgent(purpose)),
		grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(podconn.Dial))
	if err != nil {
		return false, "", err
	}
	defer func() { _ = conn.Close() }()

	service := ""
	if action.Service != nil {
		service = *action.Service
	}
	resp, err := health.NewHealthClient(conn).Check(ctx, &health.HealthCheckRequest{Service: service})
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return false, "", ctx.Err()
	case status.Code(err) == codes.DeadlineExceeded && conn.GetState() != connectivity.Ready:
		return false, fmt.Sprintf("timeout: failed to connect service %q within %v: %s", addr, timeout, status.Convert(err).Message()), nil
	case status.Code(err) == codes.Unavailable:
		return false, fmt.Sprintf("error: failed to connect service at %q: %s", addr, status.Convert(err).Message()), nil
	case err != nil:
		return false, grpcFailure(err, timeout), nil
	case resp.GetStatus() != health.HealthCheckResponse_SERVING:
		return false, fmt.Sprintf("service unhealthy (responded with %q)", resp.GetStatus()), nil
	default:
		return true, "", nil
	}
}

func grpcFailure(err error, timeout time.Duration) string {
	switch status.Code(err) {
	case codes.Unimplemented:
		return fmt.Sprintf("error: this server does not implement the grpc health protocol (grpc.health.v1.Health): %s", status.Convert(err).Message())
	case codes.DeadlineExceeded:
		return fmt.Sprintf("timeout: health rpc did not complete within %v", timeout)
	default:
		return fmt.Sprintf("error: health rpc probe failed: %v", err)
	}
}
