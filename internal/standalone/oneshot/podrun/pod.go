package podrun

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A podWorkload is a single Pod.
type podWorkload struct {
	*session
	pod *v1.Pod // as it was created
	// observe calls [session.observe] with the session's context.
	observe func(*v1.Pod)
	updates chan podUpdate // never closed
}

// startPod watches a pod until ctx is done. ctx must be the session's context.
func startPod(ctx context.Context, s *session, pod *v1.Pod) *podWorkload {
	w := &podWorkload{session: s, pod: pod, observe: func(p *v1.Pod) { s.observe(ctx, p) }, updates: make(chan podUpdate)}
	w.observe(pod)
	s.workers.Go(func() { watchPod(ctx, s.cfg.Client, pod, w.updates) })
	return w
}

func (w *podWorkload) wait(ctx context.Context) (terminated bool, err error) {
	for {
		select {
		case <-ctx.Done():
			w.report(fmt.Sprintf("stopping pod %s with a grace period of %v", name(w.pod), w.plan.gracePeriod()))
			return false, context.Cause(ctx)
		case u := <-w.updates:
			switch {
			case u.err != nil:
				return false, u.err
			case u.gone:
				return true, failf(CodeRejected, "pod %s was deleted by another client before it finished", name(w.pod))
			}
			w.observe(u.pod)
			if v := evaluate(u.pod); v.decided {
				return v.terminated, v.err(u.pod)
			}
			if err := checkClaims(ctx, w.cfg.Client, u.pod); err != nil {
				return false, err
			}
		case e := <-w.events:
			w.report(describeEvent(e))
			if err := permanentError(e); err != nil {
				return false, err
			}
		case err := <-w.stdin.failed:
			return false, err
		case <-w.outputFailed:
			return false, nil // drain returns the error
		}
	}
}

func (w *podWorkload) remove(ctx context.Context) error {
	timeout := w.plan.gracePeriod() + w.cfg.DeleteTimeout
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := w.cfg.Client.CoreV1().Pods(w.pod.Namespace).Delete(ctx, w.pod.Name, *metav1.NewPreconditionDeleteOptions(string(w.pod.UID)))
	// A conflict means that another pod has the name now.
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return failf(CodeFailed, "delete pod %s: %w", name(w.pod), err)
	}
	for {
		select {
		case <-ctx.Done():
			return failf(CodeFailed, "pod %s still exists after %v: see %q", name(w.pod), timeout,
				shellword.Command("holdfast kubectl describe pod").Flag("-n", w.pod.Namespace).Arg(w.pod.Name))
		case u := <-w.updates:
			if u.gone || u.err != nil {
				return u.err
			}
			w.observe(u.pod)
		case e := <-w.events:
			w.report(describeEvent(e))
		}
	}
}

// name returns an object's namespace/name.
func name(obj metav1.Object) string { return obj.GetNamespace() + "/" + obj.GetName() }
