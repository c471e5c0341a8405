package dra

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	healthv1 "k8s.io/kubelet/pkg/apis/dra-health/v1"
	healthv1alpha1 "k8s.io/kubelet/pkg/apis/dra-health/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// Upstream's limits.
const (
	defaultHealthTimeout = 30 * time.Second
	healthRetry          = 5 * time.Second
)

// A deviceID identifies a device among its driver's.
type deviceID struct{ pool, name string }

// deviceHealth is a plugin's last report on a device.
type deviceHealth struct {
	status  v1.ResourceHealthStatus
	message string
	expires time.Time
}

// healthClient returns a client for the newest health service that a plugin offers, or nil.
func healthClient(conn *grpc.ClientConn, services []string) healthv1.DRAResourceHealthClient {
	switch {
	case slices.Contains(services, healthv1.DRAResourceHealthService):
		return healthv1.NewDRAResourceHealthClient(conn)
	case slices.Contains(services, healthv1alpha1.DRAResourceHealthService):
		return healthv1.V1Alpha1ClientWrapper{Client: healthv1alpha1.NewDRAResourceHealthClient(conn)}
	default:
		return nil
	}
}

// watchHealth records a plugin's health reports until ctx is done or the plugin declines to send any.
func (m *Manager) watchHealth(ctx context.Context, p *plugin, client healthv1.DRAResourceHealthClient) {
	for {
		err := m.receiveHealth(ctx, p, client)
		m.notify(m.clearHealth(p))
		m.cfg.Log.Debug("health reports of a DRA driver ended", "name", p.driver, "err", err)
		if status.Code(err) == codes.Unimplemented || !retry.Sleep(ctx, healthRetry) {
			return
		}
	}
}

func (m *Manager) receiveHealth(ctx context.Context, p *plugin, client healthv1.DRAResourceHealthClient) error {
	stream, err := client.NodeWatchResources(ctx, &healthv1.NodeWatchResourcesRequest{}, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		changed := m.setHealth(p, response.GetDevices(), time.Now())
		m.notify(changed)
	}
}

// setHealth records a report, and returns the pods whose status it changes. A device that the report
// omits retains its health until that expires.
func (m *Manager) setHealth(p *plugin, reports []*healthv1.DeviceHealth, now time.Time) sets.Set[types.UID] {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p.health == nil {
		p.health = map[deviceID]deviceHealth{}
	}

	changed := sets.New[deviceID]()
	for id, h := range p.health {
		if now.After(h.expires) {
			delete(p.health, id)
			changed.Insert(id)
		}
	}

	for _, report := range reports {
		id := deviceID{report.GetDevice().GetPoolName(), report.GetDevice().GetDeviceName()}
		old := p.health[id]
		h := healthOf(report, now)
		p.health[id] = h
		if h.status != old.status || h.message != old.message {
			changed.Insert(id)
		}
	}
	return m.usersLocked(p.driver, changed)
}

// clearHealth forgets a plugin's reports, and returns the pods that they concerned.
func (m *Manager) clearHealth(p *plugin) sets.Set[types.UID] {
	m.mu.Lock()
	defer m.mu.Unlock()
	reported := sets.KeySet(p.health)
	p.health = nil
	return m.usersLocked(p.driver, reported)
}

// usersLocked returns the pods that use any of the given devices of a driver.
func (m *Manager) usersLocked(driver string, ids sets.Set[deviceID]) sets.Set[types.UID] {
	pods := sets.New[types.UID]()
	for _, c := range m.mu.claims {
		if slices.ContainsFunc(c.DriverState[driver].Devices, func(d device) bool { return ids.Has(deviceID{d.PoolName, d.DeviceName}) }) {
			maps.Copy(pods, c.PodUIDs)
		}
	}
	return pods
}

// healthLocked returns a device's health according to the newest plugin that has a valid report.
func (m *Manager) healthLocked(driver string, id deviceID, now time.Time) deviceHealth {
	for _, p := range slices.Backward(m.mu.plugins[driver]) {
		if h, ok := p.health[id]; ok && !now.After(h.expires) {
			return h
		}
	}
	return deviceHealth{status: v1.ResourceHealthStatusUnknown}
}

// healthOf converts a report that arrived at now.
func healthOf(report *healthv1.DeviceHealth, now time.Time) deviceHealth {
	h := deviceHealth{message: report.GetMessage(), expires: now.Add(defaultHealthTimeout)}
	switch report.GetHealth() {
	case healthv1.HealthStatus_HEALTHY:
		h.status = v1.ResourceHealthStatusHealthy
	case healthv1.HealthStatus_UNHEALTHY:
		h.status = v1.ResourceHealthStatusUnhealthy
	default:
		h.status = v1.ResourceHealthStatusUnknown
	}
	if seconds := report.GetHealthCheckTimeoutSeconds(); seconds > 0 {
		const century = 100 * 365 * 24 * 60 * 60 // in seconds; a Duration overflows after three centuries
		h.expires = now.Add(time.Duration(min(seconds, century)) * time.Second)
	}
	// The API would reject the whole status of a pod with a longer message.
	if len(h.message) > v1.ResourceHealthMessageMaxLength {
		const ellipsis = "..."
		h.message = strings.ToValidUTF8(h.message[:v1.ResourceHealthMessageMaxLength-len(ellipsis)], "") + ellipsis
	}
	return h
}
