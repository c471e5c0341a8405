// Package csi mounts volumes through the Node service of Container Storage Interface drivers.
//
// A driver is available from Register until Deregister. A volume is staged once per node by its
// first pod, published to each pod, and unstaged by the last:
//
//	SetUp     write record ─► stage, if first ─► publish ─► fsGroup ─► ready marker
//	TearDown  unpublish ─► unstage, if no other pod has a record ─► remove record
//
// A raw block volume follows the same steps, and its pod gets a symlink to the device.
//
// A record is written before the first call for a volume and removed after the last, so that after
// a crash at any step the next process knows what may exist. CSI requires the calls to be
// idempotent. Directories and records match upstream's, so a node can switch between the two
// kubelets. Secrets are read on demand and never stored.
//
// A call that fails may have taken effect. What a call undoes is therefore forgotten before the call,
// and what it does is remembered only after its success.
//
// All methods are safe for concurrent use, and operations on the same volume are serialized. Every
// call to a driver has a timeout. The package starts no goroutines.
package csi

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	authenticationv1 "k8s.io/api/authentication/v1"
	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// PluginType is the type that CSI drivers report to the plugin registry.
const PluginType = "CSIPlugin"

// objects provides the API objects for drivers and volumes. For a missing object, the error
// satisfies apierrors.IsNotFound. Results must not be modified.
type objects interface {
	GetCSIDriver(ctx context.Context, name string) (*storagev1.CSIDriver, error)
	GetVolumeAttachment(ctx context.Context, name string) (*storagev1.VolumeAttachment, error)
	GetSecret(ctx context.Context, namespace, name string) (*v1.Secret, error)
	Token(ctx context.Context, namespace, serviceAccount string, request *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error)
}

// Config configures a Host.
type Config struct {
	Dir     string // the kubelet's root directory; must be absolute
	Node    string // the node's name
	Objects objects
	Log     *slog.Logger

	// SetGroup applies the volume's fsGroup to the tree at path, according to its policy.
	SetGroup func(ctx context.Context, path string, v *podvolumes.Volume) error
	// Unmap removes an upstream kubelet's device mapping for a pod's volume.
	Unmap func(uid types.UID, id podvolumes.ID) error
	// Changed is called when the result of Drivers changes. It must not block.
	Changed func()
	// ListedAsAttached, if not nil, reports whether the Node's status.volumesAttached lists a volume. The
	// controller of a cluster removes a volume from that list before its last check of volumesInUse, so only a
	// listed volume is safe from a detach that has been decided already. ListedAsAttached must not block.
	ListedAsAttached func(v1.UniqueVolumeName) bool

	Metrics prometheus.Registerer // optional

	// VolumeCondition makes Measure report the condition that earlier CSI versions had in a volume's stats. Some
	// drivers call working volumes abnormal there. The health of NodeGetVolumeHealth is always reported.
	VolumeCondition bool

	// Timeout limits each call to a driver. Default 2m, as upstream.
	Timeout time.Duration
}

func (c Config) withDefaults() Config {
	c.Timeout = cmp.Or(c.Timeout, 2*time.Minute)
	if c.Changed == nil {
		c.Changed = func() {}
	}
	return c
}

// A Host manages the node's CSI drivers and their volumes.
type Host struct {
	cfg    Config
	layout layout
	calls  *prometheus.HistogramVec
	users  users

	mu struct {
		sync.Mutex
		drivers map[string]*driver  // by name
		staged  map[string][]string // staging paths that this process has staged, and the driver's mount points in each
		grown   map[volume]int64    // size in bytes to which this process expanded a volume
		done    map[string]bool     // target paths that this process has published or verified, and whether each was a mount point
		attach  map[string]bool     // last known attachRequired, by driver
		locks   map[volume]*lock
	}
}

// volume identifies a CSI volume independently of any pod.
type volume struct{ driver, handle string }

// lock serializes the operations on one volume. users counts the callers that have locked it or
// wait for it, and is guarded by Host.mu.
type lock struct {
	token chan struct{} // capacity 1; full while locked
	users int
}

// New returns a Host without drivers.
func New(cfg Config) *Host {
	h := &Host{cfg: cfg.withDefaults(), layout: layout{podvolumes.Layout(cfg.Dir)}}
	h.calls = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "csi_operations_seconds",
		Help:    "Duration in seconds of CSI driver calls, by driver, method and gRPC status code",
		Buckets: []float64{.1, .25, .5, 1, 2.5, 5, 10, 15, 25, 50, 120, 300, 600},
	}, []string{"driver_name", "method_name", "grpc_status_code", "migrated"})
	if h.cfg.Metrics != nil {
		h.cfg.Metrics.MustRegister(h.calls)
	}
	h.users.volumes = map[string]volume{}
	h.mu.drivers = map[string]*driver{}
	h.mu.staged = map[string][]string{}
	h.mu.grown = map[volume]int64{}
	h.mu.done = map[string]bool{}
	h.mu.attach = map[string]bool{}
	h.mu.locks = map[volume]*lock{}
	return h
}

// lock waits for exclusive access to a volume.
func (h *Host) lock(ctx context.Context, v volume) (unlock func(), err error) {
	h.mu.Lock()
	l := h.mu.locks[v]
	if l == nil {
		l = &lock{token: make(chan struct{}, 1)}
		h.mu.locks[v] = l
	}

	l.users++
	h.mu.Unlock()
	leave := func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		l.users--
		if l.users == 0 {
			delete(h.mu.locks, v)
		}
	}

	select {
	case l.token <- struct{}{}:
		unlock = func() {
			<-l.token
			leave()
		}
		return unlock, nil
	case <-ctx.Done():
		leave()
		return nil, context.Cause(ctx)
	}
}
