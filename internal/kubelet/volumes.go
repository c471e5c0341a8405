package kubelet

import (
	"context"
	"path/filepath"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/dra"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/pluginregistry"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/csi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/csinode"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeexpand"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumehost"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumemanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/volumeplugin"
)

// volumeGroup mounts the pods' volumes. It includes the plugin registry, through which CSI
// drivers, device plugins and DRA drivers register.
type volumeGroup struct {
	manager *volumemanager.Manager
	inTree  *volumeplugin.Host
	csi     *csi.Host
	csiNode *csinode.Publisher
	plugins *pluginregistry.Registry
}

func newVolumeGroup(e *env, objects *objectGroup, resources *resourceGroup) *volumeGroup {
	inTree := volumeplugin.New(volumeplugin.Config{
		Dir:             e.Dir,
		PrepareHostPath: e.PrepareHostPath,
		CheckLocal:      e.CheckLocalVolume,
		DiskRecords:     e.DiskRecords,
		CheckHostPath:   e.CheckHostPath,
		WaitForDevices:  e.WaitForDevices,
		Events:          e.events,
		Log:             e.logger("volumeplugin"),
	})

	driversChanged := new(topic)
	csiHost := csi.New(csi.Config{
		Dir:      e.Dir,
		Node:     e.NodeName,
		Objects:  objects.store,
		SetGroup: inTree.SetGroup,
		Unmap:    inTree.Unmap,
		Changed:  driversChanged.publish,
		Metrics:  e.Metrics,
		Log:      e.logger("csi"),

		ListedAsAttached: listedAsAttached(e),
		VolumeCondition:  e.CSIVolumeCondition,
	})
	csiNode := csinode.New(csinode.Config{
		Node:       e.NodeName,
		Nodes:      e.Client.Nodes,
		CSINodes:   e.Client.CSINodes,
		Registered: e.nodeState.Registered(),
		Refresh:    csiHost.Refresh,
		Log:        e.logger("csinode"),
	})
	driversChanged.subscribe(func() { publishCSIDrivers(csiHost.Drivers(), objects, csiNode) })

	plugins := pluginregistry.New(pluginregistry.Config{
		Dir: filepath.Join(e.Dir, "plugins_registry"),
		Handlers: map[string]pluginregistry.Handler{
			csi.PluginType:     pluginHandler{csiHost},
			devices.PluginType: pluginHandler{resources.devices},
			dra.PluginType:     pluginHandler{resources.claims},
		},
		Log: e.logger("pluginregistry"),
	})
	e.Metrics.MustRegister(plugins)

	host := volumehost.New(inTree, csiHost)
	expander := volumeexpand.New(volumeexpand.Config{
		Grow:   host.Grow,
		Claims: e.Client.PersistentVolumeClaims,
		Events: e.events,
		Log:    e.logger("volumeexpand"),
	})
	manager := volumemanager.New(volumemanager.Config{
		Mounts:   host,
		SubPaths: host,
		Dirs:     host,
		Grower:   expander,
		Cache:    objects.store,
		Objects:  objects.store,
		Events:   e.events,
		Host: func() podvolumes.Host {
			return podvolumes.Host{
				Allocatable: e.nodeInfo.Allocatable(),
				Labels:      e.nodeInfo.Labels(),
				Attaches:    csiHost.Attaches,
				Confine:     e.ConfineHostPath,
				Standalone:  !e.Joined,

				EnforceReadOnlyMany: !e.WritableReadOnlyMany,
			}
		},
		CheckHostPath: inTree.CheckHostPath,
		StoresLabels:  volumeplugin.StoresLabels,
		Reported:      e.nodeInfo.VolumeInUse,
		InUseChanged:  e.nodeState.Trigger,
		Period:        min(e.SyncFrequency, time.Minute), // a longer period could let tokens expire
		Metrics:       e.Metrics,
		Log:           e.logger("volumemanager"),
	})
	driversChanged.subscribe(manager.RetryCSI)
	objects.store.Subscribe(manager.Trigger)
	objects.certificates.Subscribe(manager.Trigger)

	return &volumeGroup{manager: manager, inTree: inTree, csi: csiHost, csiNode: csiNode, plugins: plugins}
}

// listedAsAttached returns the value of [csi.Config.ListedAsAttached].
func listedAsAttached(e *env) func(v1.UniqueVolumeName) bool {
	if !e.Joined {
		return nil // The controller of the embedded API does not write volumesAttached.
	}
	return func(name v1.UniqueVolumeName) bool {
		if e.nodeInfo.VolumeAttached(name) {
			return true
		}
		e.nodeState.Trigger() // The next attempt need not wait for the periodic poll of the Node.
		return false
	}
}

// csiDriversUser takes the place of a pod UID. The object store watches objects on behalf of pods, and
// the registered drivers' CSIDriver objects belong to no pod.
const csiDriversUser = types.UID("CSI drivers")

// publishCSIDrivers watches the CSIDriver objects of the registered drivers and lists the drivers
// in the CSINode.
func publishCSIDrivers(registered []csi.Driver, objects *objectGroup, csiNode *csinode.Publisher) {
	var names []string
	var drivers []csinode.Driver
	for _, d := range registered {
		names = append(names, d.Name)
		drivers = append(drivers, csinode.Driver(d))
	}
	objects.store.AcquireCSIDrivers(csiDriversUser, names)
	csiNode.Set(drivers)
}

// A pluginHost manages the plugins of one type.
type pluginHost interface {
	Register(ctx context.Context, name, endpoint string, versions []string) error
	Deregister(name, endpoint string)
}

// pluginHandler adapts a pluginHost to pluginregistry.Handler.
type pluginHandler struct{ host pluginHost }

// Register implements pluginregistry.Handler.
func (h pluginHandler) Register(ctx context.Context, p pluginregistry.Plugin) error {
	return h.host.Register(ctx, p.Name, p.Endpoint, p.Versions)
}

// Deregister implements pluginregistry.Handler.
func (h pluginHandler) Deregister(p pluginregistry.Plugin) { h.host.Deregister(p.Name, p.Endpoint) }
