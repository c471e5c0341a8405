// Package binder binds unscheduled pods to the only node. Upstream's code is not used because it would
// link the whole scheduler.
//
// It takes the place of a cluster's scheduler and uses its event reasons and messages. With one
// node there is nothing to rank, so it only filters: by node selector and affinity, taints,
// resources, host ports, pod affinity, topology spread, volumes and devices. Pending pods are
// considered in order of priority, and one that does not fit preempts pods of lower priority. Pods
// with scheduling gates or another scheduler are left alone.
//
// There is no other node, so no workload may crowd the others out (fairness.go), a workload keeps its place while
// its pod is replaced (vacancies.go), and after an eviction only the evicted workload waits (evicted.go).
//
// It writes bindings, the conditions PodScheduled and DisruptionTarget, and the events Scheduled,
// FailedScheduling and Preempted. For a claim that waits for its first consumer it picks a volume,
// or selects the node for the provisioner. Package deviceclaims allocates the devices.
//
// All decisions are made by the goroutine of Run.
package binder

import (
	"context"
	"log/slog"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller"
)

// Config configures a Binder.
type Config struct {
	// Client is required.
	Client kubernetes.Interface
	// Informers is started by the caller after New. Required.
	Informers informers.SharedInformerFactory
	// Node is the name of the only node. Required.
	Node string
	// CheckClaim can make a pending claim wait for its volume. May be nil.
	CheckClaim ClaimCheck
	// AdmitPorts grants a pod its host ports. May be nil.
	AdmitPorts PortAdmission
	// KeptPlaces may be nil.
	KeptPlaces PlaceKeeper
	// Preemption lets a pod displace pods of lower priority. If it is off, the status of a pod that
	// would displace others says so.
	Preemption bool
	// Log receives bindings and preemptions (info) and failed writes (warn). Required.
	Log *slog.Logger
}

// A Binder binds pods. It is not safe for concurrent use.
type Binder struct {
	node       string
	client     kubernetes.Interface
	log        *slog.Logger
	gate       claimGate
	admitPorts PortAdmission
	keptPlaces PlaceKeeper
	preemption bool

	pods       corelisters.PodLister
	nodes      corelisters.NodeLister
	claims     corelisters.PersistentVolumeClaimLister
	volumes    corelisters.PersistentVolumeLister
	namespaces corelisters.NamespaceLister
	classes    storagelisters.StorageClassLister
	informers  []cache.SharedIndexInformer

	events    record.EventRecorder
	backoff   rejectionBackoff
	evictions *evictionBackoff
	places    places
	// statusWrites counts the pods that the current reconciliation has marked unschedulable.
	statusWrites int
	// assumed are the pods that were bound but are still unbound in the cache. Their resources
	// count as used.
	assumed map[types.UID]*corev1.Pod
	// preempted are the pods that were deleted but are not terminating in the cache yet.
	preempted map[types.UID]bool
	// reported is the last status of each unschedulable pod.
	reported map[types.UID]reportedStatus
	// detailsDue is when details that the current reconciliation has withheld are to be written, or zero.
	detailsDue time.Time
	timer      *time.Timer // see wakeAt
}

// New returns a Binder and registers its informers.
func New(cfg Config) *Binder {
	core := cfg.Informers.Core().V1()
	storage := cfg.Informers.Storage().V1()
	backoff := newRejectionBackoff()
	if cfg.KeptPlaces == nil {
		cfg.KeptPlaces = func(context.Context) (workload.Places, error) { return nil, nil }
	}
	return &Binder{
		gate: claimGate{check: cfg.CheckClaim, retry: backoff.expired},
		node: cfg.Node, client: cfg.Client, log: cfg.Log, preemption: cfg.Preemption, admitPorts: cfg.AdmitPorts, keptPlaces: cfg.KeptPlaces,
		pods: core.Pods().Lister(), nodes: core.Nodes().Lister(),
		claims: core.PersistentVolumeClaims().Lister(), volumes: core.PersistentVolumes().Lister(),
		namespaces: core.Namespaces().Lister(), classes: storage.StorageClasses().Lister(),
		informers: []cache.SharedIndexInformer{
			core.Pods().Informer(), core.Nodes().Informer(), core.PersistentVolumeClaims().Informer(),
			core.PersistentVolumes().Informer(), core.Namespaces().Informer(), storage.StorageClasses().Informer(),
		},
		backoff:   backoff,
		evictions: newEvictionBackoff(backoff.expired),
		places:    places{},
		assumed:   map[types.UID]*corev1.Pod{},
		preempted: map[types.UID]bool{},
		reported:  map[types.UID]reportedStatus{},
	}
}

// Run binds until ctx is done.
func (b *Binder) Run(ctx context.Context) error {
	broadcaster := record.NewBroadcaster(record.WithContext(ctx))
	defer broadcaster.Shutdown()
	defer b.gate.stop()
	defer b.stopTimer()
	broadcaster.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: b.client.CoreV1().Events("")})
	b.events = broadcaster.NewRecorder(scheme.Scheme, corev1.EventSource{Component: corev1.DefaultSchedulerName})
	b.gate.events = b.events

	return controller.Loop{
		Name: "bind pods", Log: b.log, Informers: b.informers, Trigger: b.backoff.expired, Reconcile: b.reconcile,
		Predicate: func(before, after any) bool {
			if pod, ok := after.(*corev1.Pod); ok {
				b.backoff.observe(before.(*corev1.Pod), pod)
				b.evictions.observe(before.(*corev1.Pod), pod)
			}
			return relevant(before, after)
		},
	}.Run(ctx)
}
