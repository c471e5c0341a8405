package kubelet

import (
	"context"
	"errors"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/allocatable"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/cpumanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/dra"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// resourceGroup hands out the node's CPU, memory, process IDs and devices to pods.
type resourceGroup struct {
	cgroups     *podcgroup.Manager
	podCgroups  podsync.Cgroups // the methods of cgroups that create and remove a pod's cgroup
	allocatable *allocatable.Enforcer
	cpus        *cpumanager.Manager
	devices     *devices.Manager
	claims      *dra.Manager

	// cpusChanged is published when a pod's CPUs change.
	cpusChanged *podTopic
	// devicesChanged is published when the health of a pod's device changes, or when the device's DRA
	// driver appears or disappears.
	devicesChanged *podTopic
}

func newResourceGroup(e *env) (*resourceGroup, error) {
	bounds, err := allocatable.Bounds(e.host(), e.Reservation, e.Eviction.Reservation)
	if err != nil {
		return nil, err
	}
	// The CPU manager and the cgroup manager need each other. cpus is set below, before any component runs.
	var cpus *cpumanager.Manager
	cgroups, err := podcgroup.New(podcgroup.Config{
		Parent: e.CgroupParent,
		Driver: func(ctx context.Context) (podcgroup.Driver, error) {
			return e.runtime.cgroupDriver(ctx, e.CgroupDriver)
		},
		NodeMilliCPU:      bounds.MilliCPU,
		AllocatableMemory: bounds.Memory,
		AllocatablePIDs:   bounds.PIDs,
		PidsLimit:         e.PodPidsLimit,
		Metrics:           e.Metrics,
		NoSwap:            e.NoSwap && !e.LimitedSwap,
		CountAllocated:    e.PressureTaints,
		NoCPUQuota:        e.NoCPUQuota,
		HasExclusiveCPUs:  func(pod *v1.Pod) bool { return len(cpus.CPUSets(pod).Exclusive) > 0 },
		CPUPeriod:         e.CPUPeriod,
		Log:               e.logger("podcgroup"),
	})
	if err != nil {
		return nil, err
	}

	requiresGroupKill := e.SingleProcessOOMKill != nil && !*e.SingleProcessOOMKill
	if requiresGroupKill && !cgroups.V2() {
		return nil, errors.New("kubelet.singleProcessOOMKill: false needs cgroup v2, which this host does not use: remove the field")
	}
	enforcer := &allocatable.Enforcer{
		Enabled:  e.Reservation != nil,
		Cgroups:  cgroups,
		Recorder: e.events,
		Node:     e.nodeInfo.Reference(),
		Log:      e.logger("allocatable"),
	}
	if e.Reservation != nil {
		enforcer.Reserved = e.Reservation.Cgroups
	}

	cpusChanged := new(podTopic)
	cpus, err = newCPUManager(e, cgroups, cpusChanged.publish)
	if err != nil {
		return nil, err
	}

	devicesChanged := new(podTopic)
	deviceManager, err := devices.New(devices.Config{
		Dir:           filepath.Join(e.Dir, "device-plugins"),
		ExtraDir:      e.DevicePluginDir,
		CheckpointDir: e.DeviceCheckpointDir,
		Users:         e.podView.deviceUsers,
		Changed: func(affected []types.UID) {
			e.nodeState.Trigger()
			for _, uid := range affected {
				devicesChanged.publish(uid)
			}
		},
		Metrics: e.Metrics,
		Log:     e.logger("devices"),
	})
	if err != nil {
		return nil, err
	}

	claims, err := newClaimManager(e, devicesChanged)
	if err != nil {
		return nil, err
	}
	return &resourceGroup{
		cgroups: cgroups, podCgroups: cgroups, allocatable: enforcer, cpus: cpus, devices: deviceManager, claims: claims,
		cpusChanged: cpusChanged, devicesChanged: devicesChanged,
	}, nil
}
