package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// The methods of this file implement [control.Applications]. They are safe for concurrent use: each does its
// slow work in the caller's goroutine, and uses the records through call.

// restartAnnotation is what Restart sets in a pod template. Unlike kubectl's, it resolves no tag again.
const restartAnnotation = "holdfast.dev/restarted-at"

// call runs f in the goroutine of Run, between two rounds, so that f sees the latest input and its
// result is published on return.
func (c *Controller) call(ctx context.Context, f func(context.Context) error) error {
	result := make(chan error, 1)
	call := func(ctx context.Context) {
		// Run follows with a round of its own, which reports any error that persists.
		_ = c.round(ctx)
		err := f(ctx)
		_ = c.round(ctx)
		result <- err
	}

	select {
	case c.calls <- call:
		return <-result
	case <-ctx.Done():
		return ctx.Err()
	}
}

// with is call for an application that has been applied.
func (c *Controller) with(ctx context.Context, name string, f func(context.Context, *application) error) error {
	return c.call(ctx, func(ctx context.Context) error {
		switch a := c.apps[name]; {
		case a == nil || c.input == nil:
			return fmt.Errorf(`there is no application %q; "holdfast status" lists them`, name)
		case c.locked:
			return fmt.Errorf(`%w; see "holdfast status"`, errLocked)
		case a.Active == nil:
			return fmt.Errorf(`application %s has not been applied; see "holdfast status"`, name)
		default:
			if err := f(ctx, a); err != nil {
				return fmt.Errorf("application %s: %w", name, err)
			}
			return nil
		}
	})
}

// List returns the applications after a scan of the sources.
func (c *Controller) List(ctx context.Context) ([]control.Application, error) {
	if err := c.cfg.Rescan(ctx); err != nil {
		return nil, err
	}
	err := c.call(ctx, func(context.Context) error { return nil })
	return c.Applications(), err
}

var errStopping = errors.New("it is being stopped")

// setMode changes the mode of an application durably.
func (c *Controller) setMode(a *application, mode revision.State) error {
	if a.stopping.Load() && mode != revision.Stopped {
		return errStopping
	}
	before := a.Mode
	a.Mode = mode
	if err := c.save(); err != nil {
		a.Mode = before
		return err
	}
	if before != mode {
		c.cfg.Log.Info("changed the mode of an application", "name", a.name, "to", cmp.Or(mode, "Running"))
		c.received = nil // the mode may have deferred a move or a removal
		a.resumed = true
		a.observeSoon()
	}
	return nil
}

// checkRunning returns an error if an application is paused or stopped.
func (a *application) checkRunning() error {
	switch a.Mode {
	case revision.Paused:
		return fmt.Errorf(`it is paused; run "holdfast resume %s"`, shellword.Quote(a.name))
	case revision.Stopped:
		return fmt.Errorf(`it is stopped; run "holdfast start %s"`, shellword.Quote(a.name))
	default:
		return nil
	}
}

// Pause leaves the objects of an application as they are.
func (c *Controller) Pause(ctx context.Context, name string) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		if a.Mode == revision.Stopped {
			return a.checkRunning()
		}
		return c.setMode(a, revision.Paused)
	})
}

// Resume undoes Pause, and the changes that were made to the objects meanwhile.
func (c *Controller) Resume(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		if a.Mode == revision.Stopped {
			return a.checkRunning()
		}
		if a.Mode == "" {
			return nil
		}
		for release := range a.Active.Charts {
			if err := c.cfg.Charts.Reapply(ctx, release); err != nil {
				return err
			}
		}
		return c.setMode(a, "")
	})
}

// Start undoes Stop, also one that was interrupted.
func (c *Controller) Start(ctx context.Context, name string) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error { return c.setMode(a, "") })
}

// Stop deletes the workloads of an application, as pruning would. Scaling them down would not work for every
// kind, and would erase the claims of some StatefulSets. The application is paused meanwhile, and stays so if a
// deletion fails. Until then that pause is not saved, so after a crash the application runs again.
func (c *Controller) Stop(ctx context.Context, name string) error {
	var app *application
	var objects []manifest.Document
	err := c.with(ctx, name, func(ctx context.Context, a *application) error {
		if a.Mode == "" && a.progress.Applying && len(a.Active.Charts) > 0 {
			return errors.New("its chart is being applied; try again when Helm has finished")
		}
		if err := c.cfg.Cluster.CheckStop(ctx, a.objects); err != nil {
			return err
		}
		if a.Trial != nil {
			a.Trial.Ran = a.Trial.DataRisk() // the pods that would show it are about to go
		}
		if a.stopping.Swap(true) {
			return errStopping
		}
		a.modeBeforeStop = a.Mode
		if err := c.save(); err != nil {
			a.stopping.Store(false)
			return err
		}
		a.Mode = cmp.Or(a.Mode, revision.Paused)
		app = a
		objects = slices.Concat(a.objects, cmp.Or(a.Fallback, a.Active).Documents)
		return nil
	})
	if err != nil {
		return err
	}
	defer app.stopping.Store(false)

	var deletions errgroup.Group
	workloads := sets.New[manifest.Key]()
	for _, d := range objects {
		if pod, _ := d.Pod(); pod != nil && !rollout.IsJob(d.Key) && !workloads.Has(d.Key) {
			workloads.Insert(d.Key)
			deletions.Go(func() error { return c.cfg.Applier.Delete(ctx, d.Key) })
		}
	}
	if err := deletions.Wait(); err != nil {
		return fmt.Errorf("application %s is paused, and only partly stopped: %w", name, err)
	}
	return c.call(ctx, func(context.Context) error { return c.setMode(app, revision.Stopped) })
}

// Restart replaces the pods of an application, with the same images.
func (c *Controller) Restart(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		if a.Mode == revision.Stopped {
			return a.checkRunning()
		}
		servers := slices.DeleteFunc(slices.Clone(a.objects), func(d manifest.Document) bool { return !rollout.IsServer(d.Key) })
		if len(servers) == 0 {
			return errors.New("it has no Deployment, StatefulSet or DaemonSet")
		}

		c.sweepDue = true
		for _, d := range servers {
			if err := c.replacePods(ctx, d, restartAnnotation, time.Now().Format(time.RFC3339Nano)); err != nil {
				return err
			}
		}
		return nil
	})
}

// checked returns the plan that prepare makes for an application, once it has passed its checks.
func (c *Controller) checked(ctx context.Context, name string, prepare func(*application) (plan, error)) (p plan, err error) {
	var others []manifest.Document
	err = c.with(ctx, name, func(_ context.Context, a *application) (err error) {
		p, err = prepare(a)
		others = c.others(a, p)
		return err
	})
	if err != nil {
		return p, err
	}

	if p = c.evaluate(ctx, p, others); len(p.problems) > 0 {
		return p, fmt.Errorf("application %s is unchanged: %s", name, p.problems[0].Summary())
	}
	return p, nil
}

// commit calls f unless the application has left the revision from which a plan starts.
func (c *Controller) commit(ctx context.Context, name string, p plan, f func(context.Context, *application) error) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		if a.Active.Number != p.from.Number || a.Active.Digest() != p.from.Digest() || a.desired == nil {
			return errors.New("it has changed meanwhile; try again")
		}
		return f(ctx, a)
	})
}

// RollBack returns an application to a good revision, whatever has happened to its data.
func (c *Controller) RollBack(ctx context.Context, name string, number int) (int, error) {
	p, err := c.checked(ctx, name, func(a *application) (plan, error) {
		good, err := a.Target(number)
		if err == nil {
			good, err = good.Parsed(c.cfg.Parser)
		}
		if err != nil {
			return plan{}, err
		}
		return c.planReturn(a, good), nil
	})
	if err != nil {
		return 0, err
	}

	return p.to.Number, c.commit(ctx, name, p, func(_ context.Context, a *application) error {
		c.cfg.Log.Info("rolling back at the operator's request", "name", name, "revision", a.Active.Number, "to", p.to.Number)
		a.Revert(new(p.to), a.desired.Digest())
		a.onActivated()
		return nil
	})
}

// RollBackFile rolls back those applications of a file that are on trial or have failed, and reports whether
// there are any.
func (c *Controller) RollBackFile(ctx context.Context, file string) (bool, error) {
	// A kustomization also stands for the directories that it gathers.
	dir := file[:strings.LastIndexAny(file, ":/")+1]
	inFile := func(d manifest.Document) bool {
		gathered := manifestdir.IsKustomization(file) && strings.HasPrefix(d.File, dir) && manifestdir.InRevision(d.File) == manifestdir.InRevision(file)
		return d.File == file || gathered
	}

	var names []string
	err := c.call(ctx, func(context.Context) error {
		for _, a := range c.sorted() {
			if a.Fallback != nil && slices.ContainsFunc(a.allDocuments(), inFile) {
				names = append(names, a.name)
			}
		}
		return nil
	})
	if err != nil {
		return false, err
	}

	for _, name := range names {
		if _, err := c.RollBack(ctx, name, 0); err != nil {
			return false, err
		}
	}
	return len(names) > 0, nil
}

// UpdateImages resolves the tags of an application again, and applies those that have moved as a revision.
func (c *Controller) UpdateImages(ctx context.Context, name string, dryRun bool) ([]control.ImageUpdate, error) {
	if !c.cfg.Pins.Enabled() {
		return nil, errors.New(`the node does not record the digests of images; set "pinImages: true" in its configuration`)
	}

	var p plan
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		p = planImages(a, a.pinnedTags())
		p.dryRun = dryRun || a.Mode != "" // a paused or stopped application is not updated
		return nil
	})
	if err != nil {
		return nil, err
	}
	if problem := c.render(ctx, &p); problem != nil {
		return nil, fmt.Errorf("application %s is unchanged: %s", name, problem.Summary())
	}

	var updates []control.ImageUpdate
	for _, image := range serverImages(p.edit.After...) {
		update := control.ImageUpdate{Image: image.Container.Image, From: p.from.Pins.Get(image), To: p.to.Pins.Get(image)}
		if update.From != update.To && !slices.Contains(updates, update) {
			updates = append(updates, update)
		}
	}
	if dryRun || len(updates) == 0 {
		return updates, nil
	}

	if p, err = c.checked(ctx, name, func(a *application) (plan, error) { return p, a.checkRunning() }); err != nil {
		return nil, err
	}
	return updates, c.commit(ctx, name, p, func(ctx context.Context, a *application) error {
		snapshot := sync.OnceValues(func() (*rollout.Snapshot, error) { return c.cfg.Cluster.Snapshot(ctx) })
		a.observeSoon()
		if err := c.observe(ctx, a, snapshot); err != nil {
			return err
		}
		if a.Trial != nil && a.Trial.Healthy {
			a.Accept()
		}
		return c.apply(ctx, a, p, snapshot)
	})
}
