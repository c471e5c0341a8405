// Package podgc deletes the pods that no other component deletes:
//
//   - the oldest terminated pods, when there are too many
//   - terminated pods of a ReplicaSet or ReplicationController, which has
//     replaced them, beyond the newest few
//   - pods bound to a node that does not exist, as after the node was renamed
//   - deleted pods that were never bound, whose finalizer waits for a final phase
//
// Except for the second, these are the rules of upstream's pod garbage collector,
// which is not used because it imports the whole upstream kubelet.
//
// All work is done by the goroutine of Run.
package podgc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

const (
	defaultMaxTerminated = 200
	// maxReplaced is how many terminated pods of one ReplicaSet are retained, so
	// that a user can see why they were replaced.
	maxReplaced = 3
	// period is the time between two collections. A pod is an orphan if its node is
	// missing in two consecutive collections; upstream waits 40 s.
	period = time.Minute
)

// Config configures a Collector.
type Config struct {
	// Client is required.
	Client kubernetes.Interface
	// Informers is started by the caller after New. Required.
	Informers informers.SharedInformerFactory
	// MaxTerminated is how many terminated pods are retained. Default: 200
	// (upstream's 12,500 is sized for a cluster).
	MaxTerminated int
	// Log receives deletions (info) and failures (warn). Required.
	Log *slog.Logger
}

// A Collector deletes pods.
type Collector struct {
	cfg    Config
	pods   corelisters.PodLister
	nodes  corelisters.NodeLister
	synced []cache.InformerSynced
	// suspects are the pods whose node was missing in the last collection.
	suspects map[types.UID]bool
}

// New returns a Collector and registers its informers.
func New(cfg Config) *Collector {
	core := cfg.Informers.Core().V1()
	if cfg.MaxTerminated == 0 {
		cfg.MaxTerminated = defaultMaxTerminated
	}
	return &Collector{
		cfg: cfg, pods: core.Pods().Lister(), nodes: core.Nodes().Lister(),
		synced: []cache.InformerSynced{core.Pods().Informer().HasSynced, core.Nodes().Informer().HasSynced},
	}
}

// Run collects until ctx is done.
func (c *Collector) Run(ctx context.Context) error {
	if !cache.WaitForCacheSync(ctx.Done(), c.synced...) {
		return ctx.Err()
	}
	tick := notify.NewTicker(period)
	defer tick.Stop()
	for {
		if err := c.collect(ctx); err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("pod garbage collection failed; will retry", "err", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *Collector) collect(ctx context.Context) error {
	pods, err := c.pods.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}

	nodes, err := c.nodes.List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}

	var errs []error
	suspects := map[types.UID]bool{}
	for _, pod := range withoutNode(pods, nodes) {
		suspects[pod.UID] = true
		if c.suspects[pod.UID] {
			errs = append(errs, c.delete(ctx, pod, "its node does not exist"))
		}
	}

	c.suspects = suspects
	for _, pod := range pods {
		wasDeletedUnbound := pod.DeletionTimestamp != nil && pod.Spec.NodeName == ""
		if wasDeletedUnbound && !terminated(pod) {
			errs = append(errs, c.delete(ctx, pod, "it was deleted before it was scheduled"))
		}
	}

	obsolete := replaced(pods, maxReplaced)
	for _, pod := range obsolete {
		errs = append(errs, c.delete(ctx, pod, "it terminated and was replaced"))
	}

	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return slices.Contains(obsolete, p) })
	for _, pod := range surplus(pods, c.cfg.MaxTerminated) {
		errs = append(errs, c.delete(ctx, pod, "there are too many terminated pods"))
	}
	return errors.Join(errs...)
}

// withoutNode returns the pods that are bound to a node that does not exist.
func withoutNode(pods []*corev1.Pod, nodes []*corev1.Node) []*corev1.Pod {
	// An unbound pod has the node name "", and is not an orphan.
	exists := map[string]bool{"": true}
	for _, n := range nodes {
		exists[n.Name] = true
	}
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return exists[p.Spec.NodeName] })
}

// replaced returns the terminated pods of each ReplicaSet and ReplicationController, other than
// its newest limit pods. These controllers leave one pod behind for every eviction and shutdown.
// Other controllers delete their pods, or report them as a Job does.
func replaced(pods []*corev1.Pod, limit int) []*corev1.Pod {
	candidates := slices.DeleteFunc(collectable(pods), func(p *corev1.Pod) bool {
		owner := metav1.GetControllerOfNoCopy(p)
		if owner == nil {
			return true
		}
		return owner.Kind != "ReplicaSet" && owner.Kind != "ReplicationController"
	})
	slices.SortFunc(candidates, func(p, q *corev1.Pod) int { return compareAge(q, p) })
	var obsolete []*corev1.Pod
	seen := map[objectref.ID]int{}
	for _, pod := range candidates {
		owner, _ := objectref.Controller(pod)
		seen[owner]++
		if seen[owner] > limit {
			obsolete = append(obsolete, pod)
		}
	}
	return obsolete
}

// surplus returns the terminated pods to delete so that at most limit remain. Each comes from the
// namespace that has the most, so that no namespace displaces the few pods of another. Within a
// namespace, evicted pods go first, then the oldest.
func surplus(pods []*corev1.Pod, limit int) []*corev1.Pod {
	candidates := collectable(pods)
	if len(candidates) <= limit {
		return nil
	}
	slices.SortFunc(candidates, func(p, q *corev1.Pod) int {
		switch {
		case evicted(p) == evicted(q):
			return compareAge(p, q)
		case evicted(p):
			return -1
		}
		return 1
	})

	// A pod's depth is the number of its namespace's pods that go after it.
	depth, counts := map[*corev1.Pod]int{}, map[string]int{}
	for _, pod := range slices.Backward(candidates) {
		depth[pod] = counts[pod.Namespace]
		counts[pod.Namespace]++
	}
	slices.SortStableFunc(candidates, func(p, q *corev1.Pod) int { return depth[q] - depth[p] })
	return candidates[:len(candidates)-limit]
}

// collectable returns the terminated pods that are not being deleted.
func collectable(pods []*corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return !terminated(p) || p.DeletionTimestamp != nil })
}

// compareAge orders older pods first.
func compareAge(p, q *corev1.Pod) int {
	if order := p.CreationTimestamp.Compare(q.CreationTimestamp.Time); order != 0 {
		return order
	}
	return strings.Compare(p.Namespace+"/"+p.Name, q.Namespace+"/"+q.Name)
}

func terminated(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

func evicted(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodFailed && p.Status.Reason == "Evicted"
}

// delete removes a pod without a grace period, since nothing of it runs. A pod
// that has no final phase is marked as failed first: no kubelet will do that, and
// a Job may wait for it before it creates a replacement.
func (c *Collector) delete(ctx context.Context, pod *corev1.Pod, why string) error {
	client := c.cfg.Client.CoreV1().Pods(pod.Namespace)
	name := pod.Namespace + "/" + pod.Name
	var err error
	if !terminated(pod) {
		patch := fmt.Sprintf(`{"metadata": {"uid": %q}, "status": {"phase": %q}}`, pod.UID, corev1.PodFailed)
		_, err = client.Patch(ctx, pod.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, "status")
	}

	if err == nil {
		err = client.Delete(ctx, pod.Name, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64), Preconditions: metav1.NewUIDPreconditions(string(pod.UID)),
		})
	}

	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete pod %s: %w", name, err)
	}
	c.cfg.Log.Info("pod deleted", "pod", name, "node", pod.Spec.NodeName, "detail", why)
	return nil
}
