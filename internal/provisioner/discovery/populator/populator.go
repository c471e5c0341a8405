// Package populator fills the volume cache from the API: the Node, the StorageClasses, and the
// local and hostPath PVs of this node.
//
// In a cluster, the server omits the PVs that have another node's labels; see
// [localpv.NodeSelector]. The remaining PVs are streamed, and those that cannot be used on this node
// are dropped at once, so memory does not grow with the cluster.
//
// A PV of this node has another node's labels if the node was renamed, or if a user copied the PV.
// [Populator.Verify] looks for such a hidden PV. Once one is known, the populator watches all PVs
// until it stops. The populator of the node whose labels were copied receives the PV at once, and
// removes the labels if it has the permission.
//
// Which PVs can be used on this node depends on the Node's labels. They are read before an offer or a
// wipe, when a new PV might select the node by a new label, and every minute or two.
//
// Run starts one goroutine each for the Node, the StorageClasses, the PVs, the removal of labels, and
// the scans of Verify and of ListPVs and ListOtherPVs.
package populator

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/informer"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/pvscan"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	requestTimeout = time.Minute
	initialBackoff = 100 * time.Millisecond
	maxBackoff     = 10 * time.Second
)

// Config configures a Populator.
type Config struct {
	Client   kubernetes.Interface
	NodeName string
	// SingleNode indicates that the cluster has no other node, so there are no PVs to omit.
	SingleNode bool
	Cache      *volumecache.Cache
	Log        *slog.Logger
}

// A Populator updates the API objects in a cache.
type Populator struct {
	cfg    Config
	synced chan struct{} // closed by Run

	// hidden finds the PVs of this node that the watch's label selector omits.
	hidden *pvscan.Shared
	// dropSelector replaces the watch that has a selector with a watch of all PVs.
	dropSelector notify.Signal
	// completeSince is when the watch of all PVs first filled the cache. It is nil until then.
	completeSince atomic.Pointer[time.Time]

	all         *pvscan.Shared // finds all PVs of this node, and those of other nodes whose data may be here
	watch       watchState
	labels      *nodeLabels
	mislabelled *pvQueue // PVs of other nodes that have this node's labels
}

// New returns a populator. It starts nothing.
func New(cfg Config) *Populator {
	p := &Populator{
		cfg:          cfg,
		synced:       make(chan struct{}),
		dropSelector: notify.NewSignal(),
		mislabelled:  newPVQueue(),
		labels:       newNodeLabels(),
	}
	p.all = pvscan.NewShared(cfg.Client, pvscan.Filter{Match: func(pv *v1.PersistentVolume) bool { return p.concernsNode(pv) || p.reappearsHere(pv) }})
	p.hidden = pvscan.NewShared(cfg.Client, pvscan.Filter{Selector: localpv.LabelledSelector, Match: p.isHidden})
	return p
}

// Synced is closed once the cache is complete for the first time.
func (p *Populator) Synced() <-chan struct{} { return p.synced }

// Warnings returns the reasons why the cache may not reflect the API.
func (p *Populator) Warnings() []string {
	var warnings []string
	if err := p.watch.problem(); err != nil {
		warnings = append(warnings, fmt.Sprintf("the state of the disks may be out of date: cannot watch PersistentVolumes: %v; "+
			"the provisioner retries automatically", err))
	}
	if p.labels.lacksHostname() {
		warnings = append(warnings, fmt.Sprintf("no pod can use this node's PersistentVolumes, because the Node has lost a label; "+
			"run: %s", shellword.Command("kubectl label node", p.cfg.NodeName, v1.LabelHostname+"="+p.cfg.Cache.Node().Labels[v1.LabelHostname])))
	}
	if names := p.forOldHostname(); len(names) > 0 {
		warnings = append(warnings, fmt.Sprintf("no new pod can use the PersistentVolumes %s, because the Node's label %s has changed; restore its earlier value",
			strings.Join(names, ", "), v1.LabelHostname))
	}
	return warnings
}

// forOldHostname returns the sorted names of the claimed PVs that select an earlier hostname label.
func (p *Populator) forOldHostname() []string {
	var names []string
	for _, pv := range p.cfg.Cache.PVs() {
		if !localpv.Unbound(pv) && localpv.ForOldHostname(pv, p.cfg.Cache.Node()) {
			names = append(names, pv.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Run blocks until ctx is done. It waits for an unreachable API and for a Node that is not
// registered yet.
func (p *Populator) Run(ctx context.Context) error {
	if !p.retryUntilDone(ctx, p.readNode) {
		return nil
	}
	classes := informer.New(p.cfg.Client, p.cfg.Client.StorageV1().StorageClasses(), &storagev1.StorageClass{}, informer.Options{})
	handler, err := classes.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    p.setClass,
		UpdateFunc: func(_, obj any) { p.setClass(obj) },
		DeleteFunc: p.deleteClass,
	})
	if err != nil {
		return fmt.Errorf("watch StorageClasses: %w", err)
	}

	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { classes.RunWithContext(ctx) })

	listed := make(chan struct{})
	wg.Go(func() { p.followVolumes(ctx, sync.OnceFunc(func() { close(listed) })) })
	wg.Go(func() { p.hidden.Run(ctx) })
	wg.Go(func() { p.all.Run(ctx) })
	wg.Go(func() { p.unlabelCopies(ctx) })
	if !p.cfg.SingleNode {
		wg.Go(func() { p.pollNode(ctx) })
	}

	select {
	case <-listed:
		if cache.WaitFor(ctx, "", handler.HasSyncedChecker()) {
			close(p.synced)
		}
	case <-ctx.Done():
	}
	return nil // The deferred Wait blocks until ctx is done and the goroutines have returned.
}

// Once fills the cache without watching or retrying. It is an alternative to Run.
func (p *Populator) Once(ctx context.Context) error {
	if err := p.readNode(ctx); err != nil {
		return err
	}
	classes, err := p.cfg.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list StorageClasses: %w", err)
	}
	for i := range classes.Items {
		p.setClass(&classes.Items[i])
	}
	pvs, err := pvscan.Filter{Match: p.concernsNode}.List(ctx, p.cfg.Client)
	if err != nil {
		return err
	}
	p.cfg.Cache.ReplacePVs(pvs)
	return nil
}

// retryUntilDone calls attempt until it succeeds, and returns false if ctx is done first.
func (p *Populator) retryUntilDone(ctx context.Context, attempt func(context.Context) error) bool {
	for failures := 1; ctx.Err() == nil; failures++ {
		err := attempt(ctx)
		if err == nil || ctx.Err() != nil {
			break
		}
		backoff := retry.JitteredBackoff(failures, initialBackoff, maxBackoff)
		p.cfg.Log.Warn("API request failed", "err", err, "backoff", backoff.Round(time.Millisecond))
		retry.Sleep(ctx, backoff)
	}
	return ctx.Err() == nil
}

func (p *Populator) readNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get the Node: %w", err)
	}
	if node.Labels[v1.LabelHostname] == "" {
		return fmt.Errorf("node %q lacks the label %s, which ties volumes to it", node.Name, v1.LabelHostname)
	}
	p.cfg.Cache.SetNode(node)
	return nil
}

func (p *Populator) setClass(obj any) {
	if sc, ok := obj.(*storagev1.StorageClass); ok {
		p.cfg.Cache.SetStorageClass(sc.Name, sc)
	}
}

func (p *Populator) deleteClass(obj any) {
	if name, err := cache.DeletionHandlingObjectToName(obj); err == nil {
		p.cfg.Cache.SetStorageClass(name.Name, nil)
	}
}
