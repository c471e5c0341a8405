package podrun

import (
	"context"
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// jobPollInterval is how often a Job's status is read. Its pods are watched instead,
// because the controller may delete a pod between two polls.
const jobPollInterval = 100 * time.Millisecond

// A jobWorkload is a Job and the pods that its controller creates.
type jobWorkload struct {
	*session
	job      *batchv1.Job // as it was created
	selector metav1.ListOptions
	// observe calls [session.observe] with the session's context.
	observe func(*v1.Pod)
	updates chan *v1.Pod // never closed
	history jobHistory
}

// startJob watches a Job's pods and events until ctx is done. ctx must be the session's context.
func startJob(ctx context.Context, s *session, job *batchv1.Job) *jobWorkload {
	w := &jobWorkload{
		session:  s,
		job:      job,
		selector: metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(job.Spec.Selector)},
		observe:  func(p *v1.Pod) { s.observe(ctx, p) },
		updates:  make(chan *v1.Pod),
	}
	open := func() (watch.Interface, error) {
		return s.cfg.Client.CoreV1().Pods(job.Namespace).Watch(ctx, w.selector)
	}
	s.workers.Go(func() { watchAll(ctx, open, w.updates) })
	s.workers.Go(func() { watchEvents(ctx, s.cfg.Client, job, s.events) })
	return w
}

func (w *jobWorkload) wait(ctx context.Context) (terminated bool, err error) {
	tick := time.NewTicker(jobPollInterval)
	defer tick.Stop()
	lastResponse := time.Now()
	for {
		select {
		case <-ctx.Done():
			w.report(fmt.Sprintf("stopping job %s with a grace period of %v", name(w.job), w.plan.gracePeriod()))
			return false, context.Cause(ctx)
		case <-tick.C:
			v, err := w.poll(ctx)
			switch {
			case v.decided && v.code != 0:
				return v.terminated, failf(v.code, "job %s: %s", name(w.job), v.message)
			case v.decided:
				return v.terminated, nil
			case err == nil:
				lastResponse = time.Now()
			case ctx.Err() == nil && time.Since(lastResponse) > apiTimeout:
				return false, apiUnavailable(err)
			}
		case pod := <-w.updates:
			if !objectref.IsControlledBy(pod, w.job) {
				continue // a manual selector may match other pods
			}
			if err := w.apply(pod); err != nil {
				return false, err
			}
			if err := checkClaims(ctx, w.cfg.Client, pod); err != nil {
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

// apply follows one of the Job's pods. It returns an error if the pod cannot start.
func (w *jobWorkload) apply(pod *v1.Pod) error {
	w.observe(pod)
	if v := w.history.add(pod); v.decided {
		return v.err(pod)
	}
	if pod.Status.Phase == v1.PodFailed && pod.DeletionTimestamp == nil {
		_, message := failureOf(pod)
		w.report(fmt.Sprintf("pod %s failed: %s", name(pod), message))
	}
	return nil
}

// poll reads the Job and returns its outcome, if it has one.
func (w *jobWorkload) poll(ctx context.Context) (verdict, error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	job, err := w.cfg.Client.BatchV1().Jobs(w.job.Namespace).Get(ctx, w.job.Name, metav1.GetOptions{})
	isDeleted := apierrors.IsNotFound(err)
	if err == nil {
		isDeleted = job.UID != w.job.UID || job.DeletionTimestamp != nil
	}
	if isDeleted {
		return verdict{decided: true, code: CodeRejected, message: "deleted by another client before it finished"}, nil
	}
	if err != nil || !w.history.evaluate(job).decided {
		return verdict{}, err
	}

	// The watch may lag behind the Job's status.
	pods, err := w.cfg.Client.CoreV1().Pods(job.Namespace).List(ctx, w.selector)
	if err != nil {
		return verdict{}, err
	}
	for i := range pods.Items {
		if pod := &pods.Items[i]; objectref.IsControlledBy(pod, w.job) {
			_ = w.apply(pod) // the Job's outcome takes precedence
		}
	}
	return w.history.evaluate(job), nil
}

func (w *jobWorkload) remove(ctx context.Context) error {
	timeout := w.plan.gracePeriod() + w.cfg.DeleteTimeout
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	jobs := w.cfg.Client.BatchV1().Jobs(w.job.Namespace)
	opts := metav1.NewPreconditionDeleteOptions(string(w.job.UID))
	opts.PropagationPolicy = new(metav1.DeletePropagationForeground) // The Job is then gone only once its pods are.
	err := jobs.Delete(ctx, w.job.Name, *opts)
	// A conflict means that another Job has the name now.
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return failf(CodeFailed, "delete job %s: %w", name(w.job), err)
	}
	tick := time.NewTicker(jobPollInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return failf(CodeFailed, "job %s still exists after %v: see %q", name(w.job), timeout,
				shellword.Command("holdfast kubectl describe job").Flag("-n", w.job.Namespace).Arg(w.job.Name))
		case <-tick.C:
			job, err := jobs.Get(ctx, w.job.Name, metav1.GetOptions{})
			isReplaced := err == nil && job.UID != w.job.UID
			if apierrors.IsNotFound(err) || isReplaced {
				return nil
			}
		case pod := <-w.updates:
			if w.pods[pod.UID] != nil {
				w.observe(pod)
			}
		case e := <-w.events:
			w.report(describeEvent(e))
		}
	}
}
