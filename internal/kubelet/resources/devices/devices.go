// Package devices allocates device plugin devices to containers, using upstream's v1beta1 protocol.
//
// Allocations are checkpointed, so running containers retain their devices across kubelet restarts.
// The package guarantees that:
//
//   - A device is never allocated to two pods while either may use it.
//   - A restarted container gets the same devices.
//   - An allocation is on disk before the container gets its devices.
//   - Admit never waits for a plugin; Decided signals when the result is ready.
//
// Several plugins may serve one resource. Each has this lifecycle:
//
//	registers ─► GetDevicePluginOptions ─► connected ─► ListAndWatch
//	                                           │ stream ends or socket is removed
//	                                           ▼
//	                       nothing is allocatable; capacity is retained for 5 minutes
//
// Goroutines: Run starts one per registration socket, one that performs all allocations in order,
// and one per plugin that watches its devices. All stop with Run's context. All methods are safe
// for concurrent use.
package devices

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// recordFile is upstream's name for the allocation checkpoint.
const recordFile = "kubelet_internal_checkpoint"

// Config configures a Manager. Dir, Metrics and Log are required.
type Config struct {
	// Dir contains the registration socket, kubelet.sock, and the plugins' sockets. It is created with
	// mode 0750 if needed.
	Dir string
	// ExtraDir is a second such directory, for plugins that ignore the kubelet's root directory. It
	// is not used while another kubelet listens there. Optional.
	ExtraDir string
	// CheckpointDir contains the checkpoint. Default: Dir.
	CheckpointDir string
	// Users returns the pods that may still use devices in addition to those passed to Admit, and
	// whether that set is complete. Optional.
	Users func() (pods sets.Set[types.UID], known bool)
	// Changed is called when the result of Resources changes, with the pods that have a device
	// whose health changed. It must not block. Optional.
	Changed func(pods []types.UID)
	Metrics prometheus.Registerer // for upstream's kubelet_device_plugin_* metrics
	Log     *slog.Logger

	// Grace is how long a resource retains its capacity after its last plugin disconnects. Default
	// 5m, as upstream.
	Grace time.Duration
	// CallTimeout limits calls to a plugin, except PreStartContainer, which has upstream's 30s.
	// Default 2m; the upstream kubelet has no limit.
	CallTimeout time.Duration
}

func (c Config) withDefaults() Config {
	if c.Users == nil {
		c.Users = func() (sets.Set[types.UID], bool) { return nil, true }
	}
	if c.Changed == nil {
		c.Changed = func([]types.UID) {}
	}
	c.CheckpointDir = cmp.Or(c.CheckpointDir, c.Dir)
	c.Grace = cmp.Or(c.Grace, 5*time.Minute)
	c.CallTimeout = cmp.Or(c.CallTimeout, 2*time.Minute)
	return c
}

// A Manager allocates devices to containers.
type Manager struct {
	cfg     Config
	metrics *metrics

	connected chan *plugin  // passes new plugins to Run, which watches them
	work      notify.Signal // a job is queued
	decided   notify.Signal

	saving sync.Mutex // locked while the checkpoint is written; locked before mu

	mu struct {
		sync.Mutex
		resources map[string]*resourceState // by name
		allocated assignments
		jobs      []*job
		waiting   sets.Set[types.UID] // pods with a pending job from Admit
		results   map[types.UID]error // results of those jobs, until the next call of Admit
	}
}

// resourceState is the state of one extended resource.
type resourceState struct {
	plugins        []*plugin                    // connected plugins, newest last; the newest gets all calls
	listed         bool                         // a connected plugin has listed its devices
	devices        map[string]*pluginapi.Device // by ID, from the plugin's last list
	disconnectedAt time.Time                    // when the last plugin disconnected
	// preStartRequired is the option of that name from the most recent plugin.
	preStartRequired bool
}

// healthy returns the devices that may be allocated.
func (s *resourceState) healthy() sets.Set[string] {
	out := sets.New[string]()
	if s == nil || !s.listed {
		return out
	}
	for id, d := range s.devices {
		if d.GetHealth() == pluginapi.Healthy {
			out.Insert(id)
		}
	}
	return out
}

// plugin returns the newest connected plugin, or nil.
func (s *resourceState) plugin() *plugin {
	if s == nil || len(s.plugins) == 0 {
		return nil
	}
	return s.plugins[len(s.plugins)-1]
}

// New returns a Manager with the allocations restored from the checkpoint. A corrupt checkpoint is
// moved aside. New fails if the file cannot be read or moved, since devices in use would be
// allocated again.
func New(cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg.withDefaults(), metrics: newMetrics(cfg.Metrics), connected: make(chan *plugin), work: notify.NewSignal(), decided: notify.NewSignal()}
	m.mu.resources = map[string]*resourceState{}
	m.mu.waiting = sets.New[types.UID]()
	m.mu.results = map[types.UID]error{}
	restored, err := load(m.recordPath(), m.cfg.Log)
	if err != nil {
		return nil, fmt.Errorf("read the device checkpoint: %w", err)
	}
	m.mu.allocated = restored.assignments()
	for _, name := range restored.Resources {
		m.mu.resources[name] = &resourceState{disconnectedAt: time.Now()} // its plugin must register again
	}
	return m, nil
}

func (m *Manager) recordPath() string { return filepath.Join(m.cfg.CheckpointDir, recordFile) }

// Decided signals when a pending Admit may have a result.
func (m *Manager) Decided() <-chan struct{} { return m.decided }

// Run serves registrations, watches plugins and allocates devices until ctx is done. Plugins must
// register again after a restart.
func (m *Manager) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, dir := range m.socketDirs(ctx) {
		wg.Go(func() { m.serve(ctx, dir) })
	}
	wg.Go(func() { m.allocate(ctx) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case p := <-m.connected:
			wg.Go(func() { m.watch(ctx, p) })
		}
	}
}

// requestsLocked returns the number of devices that a container requests, by resource. It reads the
// limits, which for extended resources equal the requests.
func (m *Manager) requestsLocked(c *v1.Container) map[string]int {
	requested := map[string]int{}
	for name, quantity := range c.Resources.Limits {
		if n := quantity.Value(); n > 0 && m.knownLocked(string(name)) {
			requested[string(name)] = int(n)
		}
	}
	return requested
}

// knownLocked reports whether a resource is or was served by a plugin.
func (m *Manager) knownLocked(name string) bool {
	return m.mu.resources[name] != nil || m.mu.allocated.has(name)
}
