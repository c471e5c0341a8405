package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/readers"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// VolumesOfApplication returns the claims and host directories of an application of a running node.
func VolumesOfApplication(ctx context.Context, in *instance.Instance, name string) (data coverage.ApplicationData, _ error) {
	apps, err := nodeaccess.ListApplications(ctx, in)
	if err != nil {
		return data, fmt.Errorf("list the applications: %w; --claim needs no running node", err)
	}
	i := slices.IndexFunc(apps, func(app control.Application) bool { return app.Name == name })
	if i < 0 {
		return data, fmt.Errorf(`the node has no application %q: "holdfast status" lists them, and --claim restores a claim of none`, name)
	}
	err = nodeaccess.With(in, func(a nodeaccess.Access) error {
		objects, err := a.Objects(ctx)
		if err != nil {
			return err
		}
		locate := func(volume, subPath string) string { return a.Gate.Locate(objects, volume, subPath) }
		apps = coverage.WithListedPaths(apps, a.Settings.Backups.Paths, locate)
		data = coverage.OfApplication(apps[i], apps, locate)
		return nil
	})
	return data, err
}

// fillApplications fills claims of a running node. Where possible, it writes the new data first, and stops
// the applications that use the claims only for the swap.
func (f filling) fillApplications(ctx context.Context, a nodeaccess.Access, session *claimdata.Session) (err error) {
	ahead := f
	ahead.ignoreOwnPods = true
	// A restore that is rejected stops nothing.
	plan, unbound, err := ahead.plan(ctx, a, session)
	if err != nil {
		return err
	}
	if err := f.Confirm.ask(ctx, plan); err != nil {
		return err
	}

	users, partial := f.runningUsers(ctx, plan), plan.PartialClaims()
	if len(users) == 0 {
		return f.fillUnused(ctx, a, session, partial)
	}
	if f.DryRun {
		var names []string
		for _, app := range users {
			names = append(names, app.Name)
		}
		f.Progress.Step("These applications would be stopped meanwhile: " + strings.Join(names, ", "))
		return ahead.fill(ctx, a, session)
	}
	if len(unbound) > 0 || !plan.CanWriteAhead() {
		return f.whileStopped(ctx, users, func() error { return f.fillUnused(ctx, a, session, partial) })
	}

	announce(f.Progress, plan, false)
	defer func() { err = errors.Join(err, plan.Discard()) }()
	if err := plan.WriteAhead(ctx, f.source); err != nil {
		return err
	}
	return f.whileStopped(ctx, users, func() error {
		return session.Exclude(ctx, f.wholeNames(partial), func(ctx context.Context) error {
			if err := plan.AwaitUnmounted(ctx); err != nil {
				return err
			}
			return f.apply(ctx, a, plan)
		})
	})
}

// runningUsers returns the applications that are not stopped, and that use the data through a claim or can
// write to it.
func (f filling) runningUsers(ctx context.Context, plan *claimdata.Plan) (users []control.Application) {
	apps, err := nodeaccess.ListApplications(ctx, f.Instance)
	if err != nil {
		f.Progress.Step(fmt.Sprintf("Warning: cannot list the applications, so none is stopped: %v", err))
	}
	whole := f.wholeNames(plan.PartialClaims())
	for _, app := range apps {
		isUser := func(volume string) bool {
			return slices.Contains(whole, volume) || mountsReplacedData(app, volume, plan)
		}
		if !slices.ContainsFunc(slices.Concat(app.Claims, app.HostPaths), isUser) {
			continue
		}
		if app.Stopped {
			f.Progress.Step(fmt.Sprintf(`Application %s is stopped, and stays so until %q.`, app.Name, f.Instance.Holdfast("start", app.Name)))
			continue
		}
		users = append(users, app)
	}
	return users
}

// mountsReplacedData reports whether an application sees data that a plan replaces through one of its volumes.
func mountsReplacedData(app control.Application, volume string, plan *claimdata.Plan) bool {
	volume = filepath.Clean(volume)
	mounts := slices.DeleteFunc(slices.Clone(app.Mounts), func(m control.Mount) bool { return m.Volume != volume })
	if len(mounts) == 0 {
		// The application only defines the claim, or its pods need it without a mount.
		return plan.Affects(volume, "") && (filepath.IsAbs(volume) || !slices.Contains(plan.PartialClaims(), volume))
	}
	return slices.ContainsFunc(mounts, func(m control.Mount) bool { return plan.Affects(volume, m.SubPath) })
}

// noteInnerVolumes adds a note for each hostPath volume that a plan replaces as a part of a host directory.
func (f filling) noteInnerVolumes(ctx context.Context, plan *claimdata.Plan, objects claimdata.Objects) {
	apps, _ := nodeaccess.ListApplications(ctx, f.Instance) // runningUsers reports a failure.
	claims, _ := objects.List()
	separate := slices.Concat(f.hostDirs, claims)
	affects := func(path string) bool { return plan.Affects(path, "") }
	for _, c := range plan.Changes {
		if c.Action == claimdata.Replace && filepath.IsAbs(c.Volume.Claim) {
			c.Notes = append(c.Notes, innerVolumeNotes(c.Volume.Claim, apps, separate, affects)...)
		}
	}
}

// innerVolumeNotes names the affected hostPath volumes inside dir. It omits those in a separate volume inside dir,
// for which the plan has its own notes.
func innerVolumeNotes(dir string, apps []control.Application, separate []*claimdata.Volume, affects func(string) bool) []string {
	isInner := func(path string) bool { return fspath.Below(path, dir) }
	notes := sets.New[string]()
	for _, app := range apps {
		for _, v := range app.HostVolumes {
			isSeparate := slices.ContainsFunc(separate, func(other *claimdata.Volume) bool {
				path := filepath.Clean(other.Path)
				return isInner(path) && fspath.Within(v.Path, path)
			})
			if isInner(v.Path) && !isSeparate && affects(v.Path) {
				notes.Insert(fmt.Sprintf("%s of application %s is inside it, and is replaced too; %s leaves it unchanged",
					v.Path, app.Name, shellword.Line{}.Flag("--exclude-claim", v.Path)))
			}
		}
	}
	return sets.List(notes)
}

// whileStopped runs restore while applications are stopped. It returns them to their modes even after a failure
// or an interruption, unless only some of their claims have the new data.
func (f filling) whileStopped(ctx context.Context, apps []control.Application, restore func() error) (err error) {
	agent := control.NewClient(f.Instance.ControlSocket())
	for _, app := range apps {
		name := app.Name
		record, errRecord := unfinished.RecordStop(f.Instance.Root, name)
		if errRecord != nil { // A full root directory must not prevent the restore of a claim on another disk.
			f.Progress.Step(fmt.Sprintf("Warning: cannot record that application %s is stopped for a restore: %v", name, errRecord))
		}
		// A request to stop that has failed may have taken effect.
		stopped := false
		defer func() {
			if err != nil && sets.New(unfinished.Claims(f.Instance.Root)...).HasAny(f.names()...) {
				f.Progress.Step(fmt.Sprintf(`Application %s stays stopped, because the restore of its data is unfinished. Repeat this command, and then run %q.`,
					name, f.Instance.Holdfast("start", name)))
				record.End(false)
				return
			}
			errStart := f.start(context.WithoutCancel(ctx), agent, app)
			record.End(errStart == nil)
			// After a stop that a shutdown has interrupted, the application returns automatically. If it does stay
			// stopped, the record makes the node report that.
			if errStart != nil && stopped {
				errStart = fmt.Errorf("%w: run %q", errStart, f.Instance.Holdfast("start", name))
			}
			err = errors.Join(err, errStart)
		}()
		f.Progress.Step("stopping application " + name)
		if err := agent.StopApplication(ctx, name); err != nil {
			return fmt.Errorf("stop application %s: %w; its data is unchanged", name, cmp.Or(context.Cause(ctx), err))
		}
		stopped = true
	}
	return restore()
}

func (f filling) start(ctx context.Context, agent *control.Client, app control.Application) error {
	ctx, cancel := context.WithTimeout(ctx, nodeaccess.AgentTimeout)
	defer cancel()
	f.Progress.Step("starting application " + app.Name)
	start := agent.StartApplication
	if app.State == appstatus.Paused {
		start = agent.StartApplicationPaused
		for _, workload := range app.StoppedWorkloads {
			f.Progress.Step(fmt.Sprintf(`%s was stopped, and stays so until %q.`, workload, f.Instance.Holdfast("start", app.Name)))
		}
		if len(app.StoppedWorkloads) == 0 {
			f.Progress.Step(fmt.Sprintf(`Application %s was paused, and stays so until %q.`, app.Name, f.Instance.Holdfast("resume", app.Name)))
		}
	}
	if err := start(ctx, app.Name); err != nil {
		return fmt.Errorf("start application %s: %w", app.Name, err)
	}
	return nil
}

// restartReaders restarts the pods that have kept running on replaced data. The data is in place, so a failure
// is only a warning.
func (f filling) restartReaders(ctx context.Context, a nodeaccess.Access, plan *claimdata.Plan) {
	client, err := a.Client()
	if err == nil {
		agent := control.NewClient(f.Instance.ControlSocket())
		err = readers.Restart(ctx, readers.Config{Client: client, Affects: plan.Affects, Excludes: plan.Excludes, RestartPod: agent.RestartPod, Step: f.Progress.Step})
	}
	if err != nil {
		f.Progress.Step(fmt.Sprintf("Warning: a pod may still see the former data: %v", err))
	}
}
