package pinning

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// The backoff between scans while a pod without pins has not started all of its containers.
const minBackoff, maxBackoff = time.Second, time.Minute

// Run adopts pods until ctx is done, and returns nil. To adopt a pod is to pin it to the images that it
// runs, as far as its workload has pins for them. Run sends no requests while all pods have their pins.
func (p *Pinner) Run(ctx context.Context) error {
	var again <-chan time.Time
	for attempt := 1; ; attempt++ {
		select {
		case <-ctx.Done():
			return nil
		case <-p.unpinned:
			attempt = 1
		case <-again:
		}

		done, err := p.adoptAll(ctx)
		if err != nil && ctx.Err() == nil {
			p.cfg.Log.Warn("cannot pin the images of running pods; retrying", "err", err)
		}
		again = nil
		// The first scan misses a pod that has been admitted, but not stored yet.
		if !done || attempt == 1 {
			again = time.After(retry.Backoff(attempt, minBackoff, maxBackoff))
		}
	}
}

// adoptAll reports whether all pods have their pins.
func (p *Pinner) adoptAll(ctx context.Context) (done bool, err error) {
	pods, err := p.cfg.Pods.Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, fmt.Errorf("list pods: %w", err)
	}
	done = true
	var errs []error
	for i := range pods.Items {
		complete, err := p.adopt(ctx, &pods.Items[i])
		done = done && complete
		errs = append(errs, err)
	}
	return done, errors.Join(errs...)
}

// adopt reports whether the pod has all of its pins.
func (p *Pinner) adopt(ctx context.Context, pod *v1.Pod) (complete bool, err error) {
	w, _ := p.workload(ownerOf(pod))
	missing := w.digestsFor(pod)
	for image, pin := range imagepin.Of(pod) {
		// A lost pin is replaced only after the workload's, or the caller would take the pod for outdated.
		isReplaced := missing[image] != "" && missing[image] != pin && p.Running(ctx, pod)[image] == missing[image]
		if !isReplaced {
			delete(missing, image)
		}
	}
	if len(missing) == 0 || pod.DeletionTimestamp != nil || lifecycle.Terminal(pod) {
		return true, nil
	}

	pins := p.Running(ctx, pod)
	maps.DeleteFunc(pins, func(image, _ string) bool { return missing[image] == "" })
	if len(pins) == 0 {
		return false, nil
	}
	if err := p.addPins(ctx, pod, pins); err != nil && !apierrors.IsNotFound(err) {
		return false, fmt.Errorf("annotate pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return len(pins) == len(missing), nil
}

// addPins sends an empty update of a pod, to which Admit adds the pins.
func (p *Pinner) addPins(ctx context.Context, pod *v1.Pod, pins Digests) error {
	p.mu.Lock()
	p.mu.adopting[pod.UID] = pins
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.mu.adopting, pod.UID)
	}()

	_, err := p.cfg.Pods.Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType, []byte("{}"), metav1.PatchOptions{})
	return err
}
