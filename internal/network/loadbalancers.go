package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// stateVersion is the format of state/network.json.
const stateVersion = 1

// A state is the content of state/network.json. The file is written only when the state changes.
type state struct {
	Version int `json:"version"`
	// LoadBalancersReleased is whether the host's addresses have been removed from the status of
	// LoadBalancers, which now belongs to another controller.
	LoadBalancersReleased bool `json:"loadBalancersReleased,omitempty"`
}

func statePath(in *instance.Instance) string { return in.Path("state", "network.json") }

// loadState returns the saved state, or the zero value if there is none.
func loadState(in *instance.Instance) (state, error) {
	s, err := statefile.Load[state](statePath(in), stateVersion)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return state{}, nil
	case errors.Is(err, statefile.ErrDamaged):
		return state{}, fmt.Errorf("%w (remove it; the next start recreates it)", err)
	}
	return s, err
}

// handOverLoadBalancers applies a change of the setting network.loadBalancer. It clears the status of LoadBalancers only
// once, because any later status is the other controller's. It retries until it succeeds or ctx is done.
func (s *Services) handOverLoadBalancers(ctx context.Context) {
	released := !s.cfg.Node.Network.ServesLoadBalancers()
	if released == s.saved.LoadBalancersReleased || s.cfg.APIFailed() {
		return
	}
	if released && !s.retry(ctx, func() error { return s.releaseLoadBalancers(ctx) }) {
		return
	}
	next := state{Version: stateVersion, LoadBalancersReleased: released}
	s.retry(ctx, func() error { return statefile.SaveIndented(statePath(s.cfg.Instance), next, 0o600) })
}

// releaseLoadBalancers clears the status that the Service proxy has written.
func (s *Services) releaseLoadBalancers(ctx context.Context) error {
	services, err := s.client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list Services: %w", err)
	}
	for _, service := range services.Items {
		if !loadbalancer.IsDefault(&service) || len(service.Status.LoadBalancer.Ingress) == 0 {
			continue
		}
		service.Status.LoadBalancer.Ingress = nil
		if _, err := s.client.CoreV1().Services(service.Namespace).UpdateStatus(ctx, &service, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("clear the status of Service %s/%s: %w", service.Namespace, service.Name, err)
		}
	}
	return nil
}

// releaseSpareNodePorts writes each LoadBalancer that still allocates node ports, so that admission removes those that no
// client has named. Such a Service was stored while the host was not its load balancer, or by an earlier release.
func (s *Services) releaseSpareNodePorts(ctx context.Context) error {
	if !s.cfg.Node.Network.ServesLoadBalancers() || s.cfg.APIFailed() {
		return nil
	}
	services, err := s.client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list Services: %w", err)
	}

	var errs []error
	for _, service := range services.Items {
		if !loadbalancer.IsDefault(&service) || !ptr.Deref(service.Spec.AllocateLoadBalancerNodePorts, true) {
			continue
		}
		_, err := s.client.CoreV1().Services(service.Namespace).Patch(ctx, service.Name, types.MergePatchType, []byte("{}"), metav1.PatchOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("release the node ports of Service %s/%s: %w", service.Namespace, service.Name, err))
		}
	}
	return errors.Join(errs...)
}

// retry repeats step until it succeeds, and reports false if ctx is done first.
func (s *Services) retry(ctx context.Context, step func() error) bool {
	for failures := 1; ; failures++ {
		err := step()
		if err == nil || ctx.Err() != nil {
			return err == nil
		}
		delay := retry.Backoff(failures, 200*time.Millisecond, time.Minute)
		s.cfg.Log.Warn("cannot update the state of the network", "err", err, "backoff", delay)
		if !retry.Sleep(ctx, delay) {
			return false
		}
	}
}
