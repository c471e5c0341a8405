package helmchart

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// A hook is one hook of a revision, in Helm's JSON form.
type hook struct {
	Kind     string   `json:"kind"`
	Name     string   `json:"name"`
	Manifest string   `json:"manifest"`
	Events   []string `json:"events"`
	LastRun  struct {
		Phase string `json:"phase"` // "" until Helm starts the hook
	} `json:"last_run"`
}

func (h hook) precedesUpgrade() bool { return slices.Contains(h.Events, "pre-upgrade") }

func (h hook) followsUpgrade() bool { return slices.Contains(h.Events, "post-upgrade") }

// runsAt reports whether an installation or an upgrade runs the hook.
func (h hook) runsAt(s step) bool {
	return slices.Contains(h.Events, "pre-"+string(s)) || slices.Contains(h.Events, "post-"+string(s))
}

func (h hook) runsAtRemoval() bool {
	return slices.Contains(h.Events, "pre-delete") || slices.Contains(h.Events, "post-delete")
}

func (h hook) runsOnlyAtInstallation() bool { return h.runsAt(stepInstall) && !h.runsAt(stepUpgrade) }

// isTask reports whether a hook is a task, which is a Job or a Pod. Only tasks have containers.
func (h hook) isTask() bool { return h.Kind == "Job" || h.Kind == "Pod" }

// object returns the object of a hook. namespace is the namespace of the release.
func (h hook) object(namespace string) health.Object {
	var meta metav1.PartialObjectMetadata
	_ = yaml.Unmarshal([]byte(h.Manifest), &meta) // Helm has parsed it
	return health.Object{Kind: h.Kind, Namespace: cmp.Or(meta.Namespace, namespace), Name: h.Name}
}

// awaitHooks waits for the hooks that an interrupted Helm command has left running, for as long as
// Helm would have. The next command would otherwise kill a migration, or run beside it.
func (o *operation) awaitHooks(ctx context.Context) error {
	last := o.history.last()
	if last.number == 0 || last.status == statusDeployed {
		return nil
	}

	c, err := o.contentOf(ctx, last)
	if err != nil {
		return err
	}

	for _, h := range c.Hooks {
		mayBeRunning := h.LastRun.Phase != "" && h.LastRun.Phase != "Succeeded"
		if h.isTask() && mayBeRunning {
			if err := o.awaitTask(ctx, h.object(o.release.Namespace)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (o *operation) awaitTask(ctx context.Context, object health.Object) error {
	began := time.Now()
	for {
		task, err := o.cfg.Cluster.InspectTask(ctx, object)
		if err != nil {
			return err
		}
		// The second limit applies if the clock has been set back.
		isOverdue := time.Since(task.Created) > o.chart.timeout() || time.Since(began) > o.chart.timeout()
		if !task.Working || isOverdue {
			return nil
		}
		if !retry.Sleep(ctx, rollout.PollInterval) {
			return ctx.Err()
		}
	}
}

// failedHook returns why a hook of the revision that Helm has just created has failed. It returns nil if
// the cause is unknown, and the caller then reports Helm's own error.
func (o *operation) failedHook(ctx context.Context) *rollout.Failure {
	r, exists, err := o.newRevision(ctx)
	if err != nil || !exists {
		return nil
	}

	c, err := o.contentOf(ctx, r)
	if err != nil {
		return nil
	}

	i := slices.IndexFunc(c.Hooks, func(h hook) bool { return h.isTask() && h.LastRun.Phase == "Failed" })
	if i < 0 {
		return nil
	}

	object := c.Hooks[i].object(o.release.Namespace)
	task, err := o.cfg.Cluster.InspectTask(ctx, object)
	if err != nil || task.Created.IsZero() {
		task = o.guard.deletedTask(object)
	}
	if task.Working && task.Failure != nil {
		task.Failure.Message += fmt.Sprintf(" (spec.timeout is %v)", o.chart.timeout())
	}
	return task.Failure
}

// deleteHookTasks deletes the Jobs and Pods of the hooks of all revisions, which Helm leaves behind.
func (o *operation) deleteHookTasks(ctx context.Context, deletion applier.HelmDeletion) error {
	deleted := map[health.Object]bool{}
	for _, r := range o.history {
		c, err := o.contentOf(ctx, r)
		if err != nil {
			return err
		}
		for _, h := range c.Hooks {
			object := h.object(o.release.Namespace)
			if !h.isTask() || h.Name == "" || deleted[object] {
				continue
			}
			deleted[object] = true
			deletion.Resource = batchv1.Resource("jobs")
			if h.Kind == "Pod" {
				deletion.Resource = corev1.Resource("pods")
			}
			deletion.Namespace = object.Namespace
			deletion.Name = object.Name
			if err := o.cfg.Applier.DeleteForHelm(ctx, deletion); err != nil {
				return fmt.Errorf("delete the hook %s: %w", object, err)
			}
		}
	}
	return nil
}
