package nodestatus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// These constants bound the backoff between attempts to register and to renew the Lease. With jitter,
// the longest delay averages about 7 s, which is upstream's.
const (
	initialBackoff = 200 * time.Millisecond
	maxBackoff     = 10 * time.Second
)

// errDeleted is the error of each report while the Node is deleted.
var errDeleted = errors.New("the Node was deleted; restart the kubelet to register it again")

// register retries until the Node exists in the API. It continues to poll the runtime and the
// host meanwhile, because pods that are already known may start before registration.
func (r *Reporter) register(ctx context.Context) error {
	pollCtx, stopPolling := context.WithCancel(ctx)
	var poller sync.WaitGroup
	defer poller.Wait()
	defer stopPolling()
	poller.Go(func() {
		for retry.Sleep(pollCtx, r.pollPeriod()) {
			r.pollRuntime(pollCtx)
			r.describeHost(pollCtx)
		}
	})
	for attempt := 1; ; attempt++ {
		err := r.tryRegister(ctx)
		if err == nil {
			r.log.Info("node registered")
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if attempt == 1 {
			r.log.Warn("cannot register node; will retry", "err", err)
		}
		if !retry.Sleep(ctx, retry.JitteredBackoff(attempt, initialBackoff, maxBackoff)) {
			return ctx.Err()
		}
	}
}

// pollPeriod is short until the runtime can run pods.
func (r *Reporter) pollPeriod() time.Duration {
	if r.RuntimeErr() != nil || r.NetworkErr() != nil {
		return r.cfg.StartPeriod
	}
	return r.cfg.PollPeriod
}

// tryRegister adopts the existing Node, or creates it unless Registration.Never is set. Adoption
// only reads, so a webhook or a full store that rejects writes cannot prevent the node's pods from
// starting.
func (r *Reporter) tryRegister(ctx context.Context) error {
	existing, err := r.cfg.Nodes.Get(ctx, r.cfg.Node, metav1.GetOptions{})
	switch {
	case err == nil:
		r.adopted = true
		r.setNode(r.withCurrentResources(existing))
		return nil
	case r.cfg.Registration.Never:
		return fmt.Errorf("get node, which must be registered externally (registerNode: false): %w", err)
	case !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err):
		return fmt.Errorf("get node: %w", err)
	}
	node := r.newNode()
	reasons := r.fillStatus(ctx, node)
	created, err := r.cfg.Nodes.Create(ctx, node, metav1.CreateOptions{})
	if err != nil {
		return fmt.Errorf("create node: %w", err)
	}
	r.setNode(created)
	r.emitEvents(created, reasons)
	return nil
}

// handleDeletion reacts to a Node that the API server's cache lacks. It returns nil if the Node
// exists afterwards.
func (r *Reporter) handleDeletion(ctx context.Context) error {
	if !r.cfg.Registration.Never && !r.cfg.Registration.Once {
		r.log.Warn("Node object was deleted; registering again")
		return r.tryRegister(ctx)
	}
	if !r.deleted.Load() {
		// The cache may be older than a Node that has just been created.
		_, err := r.cfg.Nodes.Get(ctx, r.cfg.Node, metav1.GetOptions{})
		if err == nil {
			return nil
		}
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("get node: %w", err)
		}
		r.deleted.Store(true)
	}
	if r.cfg.Registration.Never {
		return errors.New("the Node was deleted, and must be registered externally (registerNode: false)")
	}
	return errDeleted
}

// newNode returns the Node to create, without a status.
func (r *Reporter) newNode() *v1.Node {
	reg := &r.cfg.Registration
	node := &v1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: r.cfg.Node, Labels: NewLabels(r.cfg.Hostname, reg.Labels), Annotations: map[string]string{}},
		Spec:       v1.NodeSpec{Taints: slices.Clone(reg.Taints), ProviderID: reg.ProviderID},
	}
	for key, value := range r.annotations() {
		if value != "" {
			node.Annotations[key] = value
		}
	}
	if reg.ExternalCloud {
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: uninitializedTaint, Value: "true", Effect: v1.TaintEffectNoSchedule})
	}
	return node
}

// uninitializedTaint is the taint that the cloud controller removes.
const uninitializedTaint = "node.cloudprovider.kubernetes.io/uninitialized"

// annotations returns the annotations that the kubelet maintains; an empty value means absent.
// Without controller-managed-attach-detach, the attach/detach controller would ignore the node.
func (r *Reporter) annotations() map[string]string {
	all := map[string]string{ProvidedAnnotation: r.cfg.Addresses.Provided()}
	if !r.cfg.Registration.Never {
		all["volumes.kubernetes.io/controller-managed-attach-detach"] = "true"
	}
	return all
}

// reconcileMetadata restores the platform labels and the kubelet's annotations if they were removed
// or the host changed. After the adoption of an existing Node it also corrects the other standard
// labels, once.
func (r *Reporter) reconcileMetadata(ctx context.Context, node *v1.Node) (*v1.Node, error) {
	labels := PlatformLabels()
	if r.adopted && !r.cfg.Registration.Never {
		labels = ReconciledLabels(r.newNode().Labels)
	}
	data, err := metadataPatch(node, labels, r.annotations())
	if err != nil {
		return nil, err
	}
	if data != nil {
		node, err = r.cfg.Nodes.Patch(ctx, r.cfg.Node, types.StrategicMergePatchType, data, metav1.PatchOptions{})
		if err != nil {
			return nil, fmt.Errorf("patch the node's labels and annotations: %w", err)
		}
	}
	r.adopted = false
	return node, nil
}

// metadataPatch returns the patch that gives node the labels and annotations, or nil if it has
// them.
func metadataPatch(node *v1.Node, labels, annotations map[string]string) ([]byte, error) {
	changes := map[string]any{}
	if m := changedEntries(node.Labels, labels); len(m) > 0 {
		changes["labels"] = m
	}
	if m := changedEntries(node.Annotations, annotations); len(m) > 0 {
		changes["annotations"] = m
	}
	if len(changes) == 0 {
		return nil, nil
	}
	changes["uid"] = node.UID
	data, err := json.Marshal(map[string]any{"metadata": changes})
	if err != nil {
		return nil, fmt.Errorf("encode the patch of the node's labels and annotations: %w", err)
	}
	return data, nil
}

// changedEntries returns the merge patch that applies want to have. An empty value in want deletes
// the key.
func changedEntries(have, want map[string]string) map[string]*string {
	changes := map[string]*string{}
	for key, value := range want {
		current, ok := have[key]
		switch {
		case value == "" && ok:
			changes[key] = nil
		case value != "" && current != value:
			changes[key] = &value
		}
	}
	return changes
}
