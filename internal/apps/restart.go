package apps

import (
	"context"
	"errors"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// restartAnnotation is what Restart sets in a pod template. Unlike kubectl's, it resolves no tag again.
const restartAnnotation = "holdfast.dev/restarted-at"

// Restart replaces the pods of an application, with the same images, and puts its revision on trial again.
// During a pause it only checks and replaces the pods, because they need not be those of the revision.
func (c *Controller) Restart(ctx context.Context, name string) error {
	var p plan
	var r preflight.Request
	isPaused := false
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		switch {
		case a.run == stopped, a.run == stopping:
			return a.checkRunning()
		case len(a.longRunning()) == 0:
			return errors.New("it has no Deployment, StatefulSet or DaemonSet")
		case a.isPaused():
			isPaused = true
			p = planRestart(a)
			// The other objects stay as kubectl has left them, and the images need not be the revision's.
			p.edit.Before = slices.DeleteFunc(a.longRunning(), func(d manifest.Document) bool { return slices.Contains(a.StoppedWorkloads, d.Key) })
			p.edit.After = p.edit.Before
			p.pulled = true
			r = c.circumstances(a, p)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if !isPaused {
		return c.submit(ctx, name, revision.Restarted, planRestart)
	}

	if problems := c.evaluate(ctx, &p, r, nil).problems; len(problems) > 0 {
		return newRejectedError(name, problems[0])
	}
	return c.with(ctx, name, c.restartWorkloads)
}

func planRestart(a *application) plan {
	p := a.newPlan(*a.Active)
	p.exact = true
	p.edit = rollout.Edit{Before: a.objects, After: a.objects, Restart: true}
	p.rendered = true
	return p
}

// longRunning returns the Deployments, StatefulSets and DaemonSets of the active revision.
func (a *application) longRunning() []manifest.Document {
	return slices.DeleteFunc(slices.Clone(a.objects), func(d manifest.Document) bool { return !rollout.IsLongRunning(d.Key) })
}

// restartWorkloads replaces all pods. A workload that is about to be created has none.
func (c *Controller) restartWorkloads(ctx context.Context, a *application) error {
	c.sweepDue = true
	c.publishPins()
	for _, d := range a.longRunning() {
		err := c.replacePods(ctx, d, restartAnnotation, time.Now().Format(time.RFC3339Nano))
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}

// observeRestarts notes each new "kubectl rollout restart", and reports whether one resolves a tag again.
func (a *application) observeRestarts(s *rollout.Snapshot) bool {
	for _, d := range a.longRunning() {
		id := revision.WorkloadID(d.Key)
		template, _ := s.Current(d.Key)
		if template == nil || template.Annotations[pinning.RestartedAtAnnotation] == a.Restarts[id] {
			continue
		}

		restart := map[string]string{id: template.Annotations[pinning.RestartedAtAnnotation]}
		pod, _ := d.Pod()
		isInFile := restart[id] == pod.Annotations[pinning.RestartedAtAnnotation]
		if isInFile || len(planRepull(a, restart).edit.Repinned) == 0 {
			a.Restarts = merged(a.Restarts, restart)
		} else {
			a.repulled = merged(a.repulled, restart)
			drop(&a.forward)
		}
	}
	return len(a.repulled) > 0
}

// planRepull returns the plan for workloads that kubectl has restarted. It learns its pins from their new pods.
func planRepull(a *application, restarts map[string]string) plan {
	p := planImages(a, nil)
	p.edit = rollout.Edit{Before: a.objects, After: a.objects}
	for _, d := range a.longRunning() {
		if _, restarted := restarts[revision.WorkloadID(d.Key)]; restarted {
			p.unpin(pinnableImages(d))
		}
	}
	return p
}
