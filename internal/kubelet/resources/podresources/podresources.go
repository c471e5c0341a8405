// Package podresources serves upstream's pod resources API, through which node agents discover the
// running pods and the CPUs and devices allocated to their containers.
//
// It serves v1 and v1alpha1 on a Unix socket that only root may open, with upstream's rate limit.
// Like the upstream kubelet with the memory manager policy "None", it reports no exclusive memory.
//
// Goroutines: Run serves, and starts one that stops the server when its context is done. gRPC
// handles each request in its own goroutine.
package podresources

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/flowcontrol"
	podresourcesv1 "k8s.io/kubelet/pkg/apis/podresources/v1"
	"k8s.io/kubelet/pkg/apis/podresources/v1alpha1"
	"k8s.io/utils/cpuset"
)

// Upstream's rate limit.
const (
	requestsPerSecond = 100
	burst             = 10
)

// maxRequest limits a request, which contains at most two names, in bytes.
const maxRequest = 64 << 10

// pods provides the node's pods. It must be safe for concurrent use.
type pods interface {
	// Pods returns the desired pods.
	Pods() []*v1.Pod
	PodByName(namespace, name string) (*v1.Pod, bool)
}

// cpus provides the exclusive CPUs. It must be safe for concurrent use.
type cpus interface {
	Exclusive(uid types.UID, container string) cpuset.CPUSet
	// Allocatable returns the CPUs that can be exclusive.
	Allocatable() cpuset.CPUSet
}

// Config configures a Server. All fields are required, and the functions must be safe for
// concurrent use.
type Config struct {
	// Socket is the path to listen on. Its directory is created with mode 0750 if needed.
	Socket string
	Pods   pods
	CPUs   cpus
	// Active returns the pods that use resources, that is, have not terminated.
	Active func() []*v1.Pod
	// Devices returns the devices of a container, and Allocatable all healthy devices.
	Devices     func(uid types.UID, container string) []*podresourcesv1.ContainerDevices
	Allocatable func() []*podresourcesv1.ContainerDevices
	// Claims returns the ResourceClaims of a container.
	Claims  func(*v1.Pod, *v1.Container) []*podresourcesv1.DynamicResource
	Metrics prometheus.Registerer // for upstream's kubelet_pod_resources_endpoint_* metrics
	Log     *slog.Logger
}

// A Server serves the pod resources API.
type Server struct {
	cfg     Config
	metrics *metrics
}

// New returns a Server. Call Run to start it.
func New(cfg Config) *Server {
	return &Server{cfg: cfg, metrics: newMetrics(cfg.Metrics)}
}

// Run serves until ctx is done and every request has finished. A failure to listen, for example
// because the path is too long, is only logged, since pods can run without this API.
func (s *Server) Run(ctx context.Context) error {
	listener, err := listen(ctx, s.cfg.Socket)
	if err != nil {
		s.cfg.Log.Error("cannot serve the pod resources API", "path", s.cfg.Socket, "err", err)
		<-ctx.Done()
		return nil
	}
	server := grpc.NewServer(grpc.MaxRecvMsgSize(maxRequest), grpc.UnaryInterceptor(limit()))
	podresourcesv1.RegisterPodResourcesListerServer(server, version1{Server: s})
	v1alpha1.RegisterPodResourcesListerServer(server, alpha{Server: s})

	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	serving.Go(func() {
		<-ctx.Done()
		server.Stop()
	})
	if err := server.Serve(listener); err != nil {
		return fmt.Errorf("serve %s: %w", s.cfg.Socket, err)
	}
	return nil
}

// listen listens on path, replacing a stale socket.
func listen(ctx context.Context, path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return nil, fmt.Errorf("create the socket directory: %w", err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove the stale socket: %w", err)
	}
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// limit rejects requests beyond upstream's rate limit, with upstream's message.
func limit() grpc.UnaryServerInterceptor {
	limiter := flowcontrol.NewTokenBucketRateLimiter(requestsPerSecond, burst)
	return func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
		if !limiter.TryAccept() {
			return nil, status.Error(codes.ResourceExhausted, "rejected by rate limit")
		}
		return handler(ctx, req)
	}
}
