// Package dradriver is a DRA driver for tests. It is built on upstream's kubeletplugin helper, as
// real drivers are, and needs no hardware.
//
// Preparing a claim writes a CDI spec, through which a container with the device gpu-0 gets the
// variable DRA_DEVICE_gpu_0, set to the claim's name. The specs are the driver's only state, so a
// second Driver with the same Config continues where the first stopped.
package dradriver

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/dynamic-resource-allocation/kubeletplugin"
	"k8s.io/dynamic-resource-allocation/resourceslice"
	cdi "tags.cncf.io/container-device-interface/specs-go"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config describes a driver.
type Config struct {
	// Name is a DNS subdomain. Tests that share CDIDir need different names.
	Name string
	// Node names the node and the driver's pool.
	Node   string
	Client kubernetes.Interface
	// KubeletDir is the kubelet's root directory.
	KubeletDir string
	// CDIDir is where the runtime finds CDI specs. Default: /var/run/cdi.
	CDIDir string
	// Options are added to the helper's, for example to select API versions.
	Options []kubeletplugin.Option
}

// An Operation is a call that the kubelet makes.
type Operation string

// The operations that a test can count and intercept.
const (
	Prepare   Operation = "prepare"
	Unprepare Operation = "unprepare"
)

// A Driver is a running instance of the driver. It is safe for concurrent use.
type Driver struct {
	t             testing.TB
	cfg           Config
	helper        *kubeletplugin.Helper
	healthChanged notify.Signal

	mu     sync.Mutex // guards the fields below
	calls  map[Operation]int
	hooks  map[Operation]func(context.Context) error
	health map[string]kubeletplugin.DeviceHealth
}

// Start runs a driver until Stop is called or t ends. Its CDI specs are removed when t ends.
func Start(t testing.TB, cfg Config) *Driver {
	t.Helper()
	cfg.CDIDir = cmp.Or(cfg.CDIDir, "/var/run/cdi")
	d := &Driver{
		t: t, cfg: cfg, healthChanged: notify.NewSignal(),
		calls:  map[Operation]int{},
		hooks:  map[Operation]func(context.Context) error{},
		health: map[string]kubeletplugin.DeviceHealth{},
	}
	registry, data := filepath.Join(cfg.KubeletDir, "plugins_registry"), filepath.Join(cfg.KubeletDir, "plugins", cfg.Name)
	for _, dir := range []string{registry, data, cfg.CDIDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	options := append([]kubeletplugin.Option{
		kubeletplugin.DriverName(cfg.Name),
		kubeletplugin.NodeName(cfg.Node),
		kubeletplugin.KubeClient(cfg.Client),
		kubeletplugin.RegistrarDirectoryPath(registry),
		kubeletplugin.PluginDataDirectoryPath(data),
	}, cfg.Options...)
	var err error
	if d.helper, err = kubeletplugin.Start(context.WithoutCancel(t.Context()), plugin{d}, options...); err != nil {
		t.Fatalf("start DRA driver %s: %v", cfg.Name, err)
	}
	t.Cleanup(func() {
		d.Stop()
		d.RemoveSpecs()
	})
	return d
}

// Stop stops the driver and removes its sockets. Its ResourceSlices and CDI specs remain.
func (d *Driver) Stop() { d.helper.Stop() }

// Registered reports whether a kubelet has accepted the driver.
func (d *Driver) Registered() bool { return d.helper.RegistrationStatus().GetPluginRegistered() }

// Publish offers the named devices in a ResourceSlice, each with the attribute "index".
func (d *Driver) Publish(names ...string) {
	d.t.Helper()
	var slice resourceslice.Slice
	for i, name := range names {
		slice.Devices = append(slice.Devices, resourcev1.Device{
			Name:       name,
			Attributes: map[resourcev1.QualifiedName]resourcev1.DeviceAttribute{"index": {IntValue: new(int64(i))}},
		})
	}
	pools := map[string]resourceslice.Pool{d.cfg.Node: {Slices: []resourceslice.Slice{slice}}}
	if err := d.helper.PublishResources(d.t.Context(), resourceslice.DriverResources{Pools: pools}); err != nil {
		d.t.Fatalf("publish devices: %v", err)
	}
}

// Class returns a DeviceClass that has the driver's name and selects its devices.
func (d *Driver) Class() *resourcev1.DeviceClass {
	selector := resourcev1.DeviceSelector{CEL: &resourcev1.CELDeviceSelector{Expression: fmt.Sprintf("device.driver == %q", d.cfg.Name)}}
	return &resourcev1.DeviceClass{
		ObjectMeta: metav1.ObjectMeta{Name: d.cfg.Name},
		Spec:       resourcev1.DeviceClassSpec{Selectors: []resourcev1.DeviceSelector{selector}},
	}
}

// Intercept calls hook after the work of each operation, before the response. An error fails the
// call. Nil removes the hook.
func (d *Driver) Intercept(op Operation, hook func(context.Context) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hooks[op] = hook
}

// Calls returns how often this instance has performed an operation.
func (d *Driver) Calls(op Operation) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.calls[op]
}

// SetHealth reports a device's health, which is valid for an hour.
func (d *Driver) SetHealth(device string, health kubeletplugin.HealthStatus, message string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.health[device] = kubeletplugin.DeviceHealth{
		PoolName: d.cfg.Node, DeviceName: device, Health: health, Message: message, HealthCheckTimeout: time.Hour,
	}
	d.healthChanged.Notify()
}

// Prepared returns the sorted names of the prepared claims.
func (d *Driver) Prepared() []string {
	var names []string
	for _, path := range d.specs() {
		names = append(names, strings.Split(filepath.Base(path), "_")[1])
	}
	slices.Sort(names)
	return names
}

// RemoveSpecs removes the CDI specs, as a reboot does.
func (d *Driver) RemoveSpecs() {
	for _, path := range d.specs() {
		if err := os.Remove(path); err != nil {
			d.t.Error(err)
		}
	}
}

func (d *Driver) specPath(claim string, uid types.UID) string {
	return filepath.Join(d.cfg.CDIDir, fmt.Sprintf("%s_%s_%s.json", d.cfg.Name, claim, uid))
}

func (d *Driver) specs() []string {
	paths, err := filepath.Glob(d.specPath("*", "*"))
	if err != nil {
		d.t.Error(err)
	}
	return paths
}

// finish counts an operation and runs its hook.
func (d *Driver) finish(ctx context.Context, op Operation) error {
	d.mu.Lock()
	d.calls[op]++
	hook := d.hooks[op]
	d.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx)
}

// plugin implements kubeletplugin.DRAPlugin.
type plugin struct{ *Driver }

func (p plugin) PrepareResourceClaims(ctx context.Context, claims []*resourcev1.ResourceClaim) (map[types.UID]kubeletplugin.PrepareResult, error) {
	results := map[types.UID]kubeletplugin.PrepareResult{}
	for _, claim := range claims {
		devices, err := p.prepare(claim)
		results[claim.UID] = kubeletplugin.PrepareResult{Devices: devices, Err: err}
	}
	return results, p.finish(ctx, Prepare)
}

func (p plugin) prepare(claim *resourcev1.ResourceClaim) ([]kubeletplugin.Device, error) {
	spec := cdi.Spec{Version: "0.5.0", Kind: p.cfg.Name + "/device"}
	var devices []kubeletplugin.Device
	for _, result := range claim.Status.Allocation.Devices.Results {
		if result.Driver != p.cfg.Name {
			continue
		}
		name := string(claim.UID) + "-" + result.Device
		variable := "DRA_DEVICE_" + strings.ReplaceAll(result.Device, "-", "_") + "=" + claim.Name
		spec.Devices = append(spec.Devices, cdi.Device{Name: name, ContainerEdits: cdi.ContainerEdits{Env: []string{variable}}})
		devices = append(devices, kubeletplugin.Device{
			Requests: []string{result.Request}, PoolName: result.Pool, DeviceName: result.Device, ShareID: result.ShareID,
			CDIDeviceIDs: []string{spec.Kind + "=" + name},
		})
	}
	content, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	return devices, atomicfile.Write(p.specPath(claim.Name, claim.UID), content, 0o644)
}

func (p plugin) UnprepareResourceClaims(ctx context.Context, claims []kubeletplugin.NamespacedObject) (map[types.UID]error, error) {
	results := map[types.UID]error{}
	for _, claim := range claims {
		err := os.Remove(p.specPath(claim.Name, claim.UID))
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		results[claim.UID] = err
	}
	return results, p.finish(ctx, Unprepare)
}

func (p plugin) HandleError(_ context.Context, err error, msg string) {
	p.t.Logf("DRA driver %s: %s: %v", p.cfg.Name, msg, err)
}

func (p plugin) WatchHealthStatus(ctx context.Context, reports chan<- kubeletplugin.DeviceHealthReport) error {
	for {
		var report kubeletplugin.DeviceHealthReport
		p.mu.Lock()
		for _, health := range p.health {
			report.Devices = append(report.Devices, health)
		}
		p.mu.Unlock()
		select {
		case reports <- report:
		case <-ctx.Done():
			return nil
		}
		select {
		case <-p.healthChanged:
		case <-ctx.Done():
			return nil
		}
	}
}
