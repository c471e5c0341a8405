package csi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"k8s.io/apimachinery/pkg/util/version"
)

// A Driver is a CSI driver's NodeGetInfo response.
type Driver struct {
	Name       string
	NodeID     string            // the driver's ID for this node
	Topology   map[string]string // the node's accessible topology
	MaxVolumes int64             // attach limit; 0 if the driver reports none
}

// driver is a registered driver. It is immutable; an update replaces it.
type driver struct {
	Driver
	endpoint     string
	version      *version.Version
	capabilities map[spec.NodeServiceCapability_RPC_Type]bool
	lastQueried  time.Time // time of the last NodeGetInfo; zero forces a refresh
}

// errNoDriver is returned when a driver is not registered.
var errNoDriver = errors.New("is not registered on this node: start its node plugin")

// Register registers the driver that listens on the Unix socket endpoint, after querying its node
// information and capabilities. The error is sent to the driver.
func (h *Host) Register(ctx context.Context, name, endpoint string, versions []string) error {
	if !isName(name) {
		return fmt.Errorf("%q is not a valid CSI driver name", name)
	}
	highest, err := highestSupported(versions)
	if err != nil {
		return fmt.Errorf("CSI driver %s: %w", name, err)
	}

	other := h.find(name)
	registeredElsewhere := other != nil && other.endpoint != endpoint
	if registeredElsewhere && !other.version.LessThan(highest) {
		return fmt.Errorf("CSI driver %s is already registered at %s, with version %s", name, other.endpoint, other.version)
	}

	d := &driver{Driver: Driver{Name: name}, endpoint: endpoint, version: highest, lastQueried: time.Now()}
	if err := h.queryDriver(ctx, d); err != nil {
		return fmt.Errorf("CSI driver %s: %w", name, err)
	}
	h.mu.Lock()
	h.mu.drivers[name] = d
	h.mu.Unlock()
	h.cfg.Changed()
	// Prefetch the CSIDriver object, so that Attaches is correct before the first pod arrives. The object
	// comes from the cache, which may have restored it from its checkpoint. After a failure, SetUp fetches it.
	ctx, cancel := context.WithTimeout(ctx, settingsTimeout)
	defer cancel()
	if _, err := h.settings(ctx, name); err != nil {
		h.cfg.Log.Debug("CSIDriver is not known yet", "object", name, "err", err)
	}
	return nil
}

// settingsTimeout limits fetching a CSIDriver during registration and refresh.
const settingsTimeout = 5 * time.Second

// Deregister removes the driver that listens on endpoint. Its volumes are left unchanged.
func (h *Host) Deregister(name, endpoint string) {
	h.mu.Lock()
	if d := h.mu.drivers[name]; d != nil && d.endpoint == endpoint {
		delete(h.mu.drivers, name)
	}
	h.mu.Unlock()
	h.cfg.Changed()
}

// Drivers returns the registered drivers, sorted by name.
func (h *Host) Drivers() []Driver {
	h.mu.Lock()
	defer h.mu.Unlock()
	drivers := make([]Driver, 0, len(h.mu.drivers))
	for _, d := range h.mu.drivers {
		drivers = append(drivers, d.Driver)
	}
	slices.SortFunc(drivers, func(a, b Driver) int { return cmp.Compare(a.Name, b.Name) })
	return drivers
}

// find returns the registered driver of that name, or nil.
func (h *Host) find(name string) *driver {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.drivers[name]
}

// driver is like find, but returns an error if the driver is not registered.
func (h *Host) driver(name string) (*driver, error) {
	if d := h.find(name); d != nil {
		return d, nil
	}
	return nil, fmt.Errorf("CSI driver %s %w", name, errNoDriver)
}

// highestSupported returns the highest of versions that is supported, which is any 1.x.
func highestSupported(versions []string) (*version.Version, error) {
	var highest *version.Version
	for _, text := range versions {
		v, err := version.ParseGeneric(text)
		if err != nil {
			return nil, fmt.Errorf("version %q cannot be read: %w", text, err)
		}
		if v.Major() == 1 && (highest == nil || highest.LessThan(v)) {
			highest = v
		}
	}
	if highest == nil {
		return nil, fmt.Errorf("driver supports versions %q, but 1.x is required", versions)
	}
	return highest, nil
}
