package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/loadbalancer"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/network/serviceproxy"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// stateVersion is the format of state/network.json.
const stateVersion = 1

// A state is the content of state/network.json. A node that 0.3.0 or later created writes the file
// only once the state differs from the zero value.
type state struct {
	Version int `json:"version"`
	// IgnorePolicies and Unpinned are exemptions for an upgraded node; see [withExemptions].
	// IgnorePolicies leaves all policies unenforced. Unpinned maps each LoadBalancer that is still served on all
	// addresses to the addresses that it requests.
	IgnorePolicies bool              `json:"ignorePolicies,omitempty"`
	Unpinned       serviceproxy.Pins `json:"unpinned,omitempty"`
	// LoadBalancersReleased is whether the host's addresses have been removed from the status of
	// LoadBalancers, which now belongs to another controller.
	LoadBalancersReleased bool `json:"loadBalancersReleased,omitempty"`
}

func (s state) equal(o state) bool {
	return s.IgnorePolicies == o.IgnorePolicies && maps.Equal(s.Unpinned, o.Unpinned) && s.LoadBalancersReleased == o.LoadBalancersReleased
}

func statePath(in *instance.Instance) string { return in.Path("state", "network.json") }

// loadState returns the state that the last start saved. It returns nil at the first start after an
// upgrade from 0.2.0 or earlier, which saved none.
func loadState(in *instance.Instance) (*state, error) {
	s, err := statefile.Load[state](statePath(in), stateVersion)
	switch {
	case errors.Is(err, fs.ErrNotExist) && in.Defaults >= instance.DefaultsOf030:
		return &state{}, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, statefile.ErrDamaged):
		remedy := "remove it; the next start recreates it"
		if in.Defaults < instance.DefaultsOf030 {
			// Without the file, this node counts as just upgraded, and ignores the policies that exist.
			remedy = "if the node enforced NetworkPolicies, set network.enforcePolicies to true; then " + remedy
		}
		return nil, fmt.Errorf("%w (%s)", err, remedy)
	case err != nil:
		return nil, err
	}
	return &s, nil
}

func saveState(in *instance.Instance, s state) error {
	s.Version = stateVersion
	return statefile.SaveIndented(statePath(in), s, 0o600)
}

// nextState returns the state for this start. last is the result of [loadState].
func nextState(ctx context.Context, client kubernetes.Interface, settings nodeconfig.Network, last *state) (state, error) {
	wasReleased := last != nil && last.LoadBalancersReleased
	next := state{LoadBalancersReleased: wasReleased && !settings.ServesLoadBalancers()}
	return withExemptions(ctx, client, settings, last, next)
}

// releaseLoadBalancers clears the status that the Service proxy has written.
func releaseLoadBalancers(ctx context.Context, client kubernetes.Interface) error {
	services, err := client.CoreV1().Services(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list Services: %w", err)
	}
	for _, service := range services.Items {
		if !loadbalancer.IsDefault(&service) || len(service.Status.LoadBalancer.Ingress) == 0 {
			continue
		}
		service.Status.LoadBalancer.Ingress = nil
		if _, err := client.CoreV1().Services(service.Namespace).UpdateStatus(ctx, &service, metav1.UpdateOptions{}); err != nil {
			return fmt.Errorf("clear the status of Service %s/%s: %w", service.Namespace, service.Name, err)
		}
	}
	return nil
}
