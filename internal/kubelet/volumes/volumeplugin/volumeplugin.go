// Package volumeplugin sets up, measures and tears down the built-in volume kinds on the host. Each
// kind has its own file, next to the shared code for mounting, tree removal and subPaths.
//
// An emptyDir's hard quota is 8 MiB above its sizeLimit, because with equal limits the pod would never be
// evicted, as it is upstream. Only pods with hostUsers: false get a limit. Other pods can move files to
// another project, so their quota counters are checked hourly against a directory walk.
//
// It writes only below the kubelet's root directory, with three exceptions: it creates hostPaths of
// the OrCreate types, applies fsGroup to local PersistentVolumes, and formats (if blank) or checks
// their devices.
//
// No operation follows a symlink that a pod could have created, and no removal crosses a mount
// point. Mounts that a pod left in its volume are detached with their content intact; any other
// mount in a pod's directory blocks the removal. SetUp and TearDown are idempotent, even after a
// crash between any two of their steps.
//
// Calls for different pods may be concurrent, but not calls for the same pod. A system call on a
// hung device or server never returns, so callers must limit what depends on it. The package has no
// long-lived goroutines.
package volumeplugin

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/mount-utils"
	"k8s.io/utils/lru"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// dirMode is the mode of a volume's parent directories, as upstream.
const dirMode = 0o750

// Config configures a Host.
type Config struct {
	Dir    string // the kubelet's root directory; must be absolute
	Log    *slog.Logger
	Events recorder // receives the warnings about a pod's volumes; optional

	// PrepareHostPath, if not nil, receives the path of a hostPath volume before the path is checked.
	PrepareHostPath func(path string)
	// CheckLocal, if not nil, returns an error for a local or hostPath PersistentVolume that no pod may use.
	CheckLocal func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error
	// DiskRecords returns the provisioner's records of the disks among which a local PersistentVolume's disk is.
	// Default: [localvolume.ReadDiskRecords].
	DiskRecords func(*v1.PersistentVolume) []localvolume.DiskRecord
	// CheckHostPath, if not nil, returns an error for the path of a pod's own hostPath volume that no pod may use.
	// isData is [podvolumes.Volume.HostData].
	CheckHostPath func(ctx context.Context, path string, isData bool) error
	// WaitForDevices makes a container wait while its hostPath has no type, and names a missing device or socket.
	// Otherwise the runtime creates a directory there, as upstream, which keeps the device or socket from returning.
	WaitForDevices bool
	// ScheduleWalk, if not nil, decides when Measure walks a directory.
	ScheduleWalk WalkScheduler
}

// recorder emits Kubernetes events. It must not block.
type recorder interface {
	Eventf(object runtime.Object, eventType, reason, format string, args ...any)
}

// nopRecorder discards events.
type nopRecorder struct{}

func (nopRecorder) Eventf(runtime.Object, string, string, string, ...any) {}

// mountCacheSize exceeds the number of volume mounts on a full node.
const mountCacheSize = 2048

// A Host manages volumes on the local host.
type Host struct {
	layout         podvolumes.Layout
	log            *slog.Logger
	events         recorder
	mounter        mount.Interface
	locks          locks
	quotaChecks    quotaChecks
	deviceNodes    sync.Map // the symlink of a raw block volume to the fs.FileInfo of its device; see hasSameDevice
	waitForDevices bool
	seenSockets    sync.Map // has the paths of the hostPath sockets that have existed; see isMissingSocket
	disks          *diskprobe.Inventory
	diskRecords    func(*v1.PersistentVolume) []localvolume.DiskRecord
	schedule       WalkScheduler // may be nil

	prepareHostPath func(path string)                                                            // may be nil
	checkLocal      func(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim) error // may be nil
	checkHostPath   func(ctx context.Context, path string, isData bool) error                    // may be nil

	wholeMounts       *lru.Cache    // mountKey to bool; see isWholeFilesystem
	nfsUnmountTimeout time.Duration // overridden in tests
}

// New returns a Host. It does no I/O.
func New(cfg Config) *Host {
	if cfg.Events == nil {
		cfg.Events = nopRecorder{}
	}
	if cfg.DiskRecords == nil {
		cfg.DiskRecords = localvolume.ReadDiskRecords
	}
	return &Host{
		layout: podvolumes.Layout(cfg.Dir), log: cfg.Log, events: cfg.Events, mounter: mount.NewWithoutSystemd(""), disks: diskprobe.New(),
		prepareHostPath: cfg.PrepareHostPath, checkLocal: cfg.CheckLocal, checkHostPath: cfg.CheckHostPath, diskRecords: cfg.DiskRecords,
		wholeMounts: lru.New(mountCacheSize), nfsUnmountTimeout: nfsUnmountTimeout, schedule: cfg.ScheduleWalk, waitForDevices: cfg.WaitForDevices,
	}
}

// SetUp creates or updates a volume and returns the host path that containers mount.
func (h *Host) SetUp(ctx context.Context, v *podvolumes.Volume) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if err := checkID(v.PodUID, v.ID); err != nil {
		return "", fmt.Errorf("set up %s: %w", podvolumes.Describe(v.Name), err)
	}

	dir := h.layout.Volume(v.PodUID, v.ID)
	var err error
	switch v.Kind {
	case podvolumes.EmptyDir:
		err = h.setUpEmptyDir(ctx, dir, v)
		if err == nil && v.Propagated {
			err = ensureShared(dir)
		}
	case podvolumes.HostPath:
		if err = h.checkForPod(ctx, v); err != nil {
			break
		}
		if v.PV != nil && len(v.PV.Spec.MountOptions) > 0 {
			h.warnf(v, reason.MountOptionsIgnored, "spec.mountOptions of PersistentVolume %s are ignored, because it is a hostPath: remove them, or use a local volume", v.PV.Name)
		}
		if h.prepareHostPath != nil {
			h.prepareHostPath(v.HostPath)
		}
		dir = v.HostPath
		err = setUpHostPath(v)
	case podvolumes.ConfigMap, podvolumes.Secret, podvolumes.Projected, podvolumes.DownwardAPI:
		err = h.setUpContent(dir, v)
	case podvolumes.NFS:
		err = h.setUpNFS(ctx, dir, v)
	case podvolumes.Local:
		if err = h.checkCurrent(ctx, v); err != nil {
			break
		}
		if v.Block {
			err = h.setUpBlock(ctx, dir, v)
		} else {
			err = h.setUpLocal(ctx, dir, v)
		}
	default:
		err = fmt.Errorf("this version cannot mount volumes of kind %s", v.Kind)
	}
	if err != nil {
		return "", fmt.Errorf("set up %s: %w", podvolumes.Describe(v.Name), err)
	}
	return dir, nil
}

// TearDown unmounts a volume and removes its directory, with the pod's data in it. The data of
// hostPath and local volumes, and of mounts that the pod left in the volume, is preserved. None of
// the pod's containers may be running. A missing volume is not an error.
func (h *Host) TearDown(ctx context.Context, uid types.UID, id podvolumes.ID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := checkID(uid, id); err != nil {
		return err
	}
	if id.Kind == podvolumes.HostPath {
		return nil
	}

	var err error
	if id.Block {
		err = h.tearDownBlock(uid, id)
	} else {
		dir := h.layout.Volume(uid, id)
		err = h.retryAfterDetach(ctx, dir, func() error { return h.tearDown(ctx, dir, id) })
	}
	if err == nil {
		err = removeTree(ctx, filepath.Dir(h.layout.Ready(uid, id)))
	}
	if err != nil {
		return fmt.Errorf("tear down volume %s of kind %s: %w", id.Dir, id.Kind, err)
	}
	return nil
}

// tearDown unmounts the volume at dir and removes dir.
func (h *Host) tearDown(ctx context.Context, dir string, id podvolumes.ID) error {
	var err error
	switch id.Kind {
	case podvolumes.NFS:
		err = unmountNFS(ctx, dir, h.nfsUnmountTimeout)
	case podvolumes.Local:
		err = unbind(dir)
	default:
		err = unmount(dir)
	}
	if err != nil {
		return err
	}

	switch id.Kind {
	case podvolumes.Local:
		// Release the disk first: as long as dir exists, the teardown is retried after a restart.
		if err := h.releaseDisk(ctx, id.Dir); err != nil {
			return err
		}
		return removeEmpty(dir)
	case podvolumes.NFS:
		return removeEmpty(dir)
	case podvolumes.EmptyDir:
		h.freeProject(dir)
		return removeTree(ctx, dir)
	default:
		return removeTree(ctx, dir)
	}
}

// RemovePod removes the directory of a pod whose volumes have been torn down. It fails if anything
// is still mounted there, and leaves that mount untouched.
func (h *Host) RemovePod(ctx context.Context, uid types.UID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := checkNames(string(uid)); err != nil {
		return err
	}
	if err := removeTree(ctx, h.layout.Pod(uid)); err != nil {
		return fmt.Errorf("remove the directory of pod %s: %w", uid, err)
	}
	return nil
}

// checkID rejects names that would escape the pod's directory. The API validates the names too, but a
// volume found on disk has not passed through the API.
func checkID(uid types.UID, id podvolumes.ID) error {
	return checkNames(string(uid), string(id.Kind), id.Dir)
}

// checkNames rejects names that are not a single path element.
func checkNames(names ...string) error {
	for _, name := range names {
		if name == "" || name == "." || name == ".." || filepath.Base(name) != name {
			return fmt.Errorf("%q is not a valid directory name", name)
		}
	}
	return nil
}

// warnf emits a warning event on the volume's pod.
func (h *Host) warnf(v *podvolumes.Volume, why, format string, args ...any) {
	h.events.Eventf(podvolumes.PodReference(v.Pod, v.PodUID), v1.EventTypeWarning, why, format, args...)
}

// makeDir creates a directory and its parents.
func makeDir(dir string) error { return os.MkdirAll(dir, dirMode) }
