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

// The backoff between registration attempts, as upstream.
const (
	initialBackoff = 100 * time.Millisecond
	maxBackoff     = 7 * time.Second
)

// register retries until the Node exists in the API. It keeps polling the runtime meanwhile,
// because pods that are already known may start before registration.
func (r *Reporter) register(ctx context.Context) error {
	pollCtx, done := context.WithCancel(ctx)
	var poller sync.WaitGroup
	defer poller.Wait()
	defer done()
	poller.Go(func() {
		for retry.Sleep(pollCtx, r.pollPeriod()) {
			r.pollRuntime(pollCtx)
		}
	})
	for backoff, failed := initialBackoff, false; ; backoff = min(2*backoff, maxBackoff) {
		callCtx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
		err := r.tryRegister(callCtx)
		cancel()
		if err == nil {
			r.log.Info("node registered")
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if !failed {
			r.log.Warn("cannot register node; will retry", "err", err)
			failed = true
		}
		if !retry.Sleep(ctx, backoff) {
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

// tryRegister creates the Node or adopts an existing one. Adoption corrects the standard labels and
// the kubelet's annotations, and leaves taints and everything else unchanged. With
// Registration.Never it only fetches the Node.
func (r *Reporter) tryRegister(ctx context.Context) error {
	if r.cfg.Registration.Never {
		existing, err := r.cfg.Nodes.Get(ctx, r.cfg.Node, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("get node, which must be registered externally (registerNode: false): %w", err)
		}
		r.setNode(existing)
		return nil
	}
	node := r.newNode()
	reasons := r.fill(ctx, node)
	created, err := r.cfg.Nodes.Create(ctx, node, metav1.CreateOptions{})
	if err == nil {
		r.setNode(created)
		r.emitEvents(created, reasons)
		return nil
	}
	if !apierrors.IsAlreadyExists(err) && !apierrors.IsForbidden(err) {
		return fmt.Errorf("create node: %w", err)
	}
	// A kubelet that may not create a Node may still adopt one.
	existing, errGet := r.cfg.Nodes.Get(ctx, r.cfg.Node, metav1.GetOptions{})
	if errGet != nil {
		return fmt.Errorf("get node: %w", errors.Join(errGet, err))
	}
	if existing, err = r.setMetadata(ctx, existing, ReconciledLabels(node.Labels)); err != nil {
		return err
	}
	r.setNode(existing)
	return nil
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
		node.Spec.Taints = append(node.Spec.Taints, v1.Taint{Key: uninitialized, Value: "true", Effect: v1.TaintEffectNoSchedule})
	}
	return node
}

// uninitialized is the taint that the cloud controller removes.
const uninitialized = "node.cloudprovider.kubernetes.io/uninitialized"

// annotations returns the annotations that the kubelet maintains; an empty value means absent.
// Without the first, the attach/detach controller would ignore the node.
func (r *Reporter) annotations() map[string]string {
	return map[string]string{
		"volumes.kubernetes.io/controller-managed-attach-detach": "true",
		ProvidedAnnotation: r.cfg.Addresses.Provided(),
	}
}

// reconcileMetadata restores the platform labels and the kubelet's annotations if they were removed
// or the host changed.
func (r *Reporter) reconcileMetadata(ctx context.Context, node *v1.Node) (*v1.Node, error) {
	if r.cfg.Registration.Never {
		return node, nil
	}
	return r.setMetadata(ctx, node, PlatformLabels())
}

func (r *Reporter) setMetadata(ctx context.Context, node *v1.Node, labels map[string]string) (*v1.Node, error) {
	data, err := metadataPatch(node, labels, r.annotations())
	if err != nil || data == nil {
		return node, err
	}
	node, err = r.cfg.Nodes.Patch(ctx, r.cfg.Node, types.StrategicMergePatchType, data, metav1.PatchOptions{})
	if err != nil {
		return nil, fmt.Errorf("patch the node's labels and annotations: %w", err)
	}
	return node, nil
}

// metadataPatch returns the patch that gives node the labels and annotations, or nil if it has
// them.
func metadataPatch(node *v1.Node, labels, annotations map[string]string) ([]byte, error) {
	missing := map[string]any{}
	if m := changedEntries(node.Labels, labels); len(m) > 0 {
		missing["labels"] = m
	}
	if m := changedEntries(node.Annotations, annotations); len(m) > 0 {
		missing["annotations"] = m
	}
	if len(missing) == 0 {
		return nil, nil
	}
	missing["uid"] = node.UID
	data, err := json.Marshal(map[string]any{"metadata": missing})
	if err != nil {
		return nil, fmt.Errorf("encode the patch of the node's labels and annotations: %w", err)
	}
	return data, nil
}

// changedEntries returns the merge patch that applies want to have. An empty value in want deletes
// the key.
func changedEntries(have, want map[string]string) map[string]*string {
	missing := map[string]*string{}
	for key, value := range want {
		now, ok := have[key]
		switch {
		case value == "" && ok:
			missing[key] = nil
		case value != "" && now != value:
			missing[key] = &value
		}
	}
	return missing
}

func isNotFound(err error) bool { return apierrors.IsNotFound(err) }
