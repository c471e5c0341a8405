package backup

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// agentTimeout bounds a request that the agent can answer at once.
const agentTimeout = time.Minute

func listApplications(ctx context.Context, in *instance.Instance) ([]control.Application, error) {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	return control.NewClient(in.ControlSocket()).Applications(ctx)
}

// volumesOf returns the names of an application's claims, and the paths of its host directories.
func volumesOf(app control.Application) []string { return slices.Concat(app.Claims, hostPathsOf(app)) }

// hostPathsOf returns an application's host directories as a backup names them.
func hostPathsOf(app control.Application) (paths []string) {
	for _, path := range app.HostPaths {
		paths = append(paths, filepath.Clean(path))
	}
	return paths
}

// VolumesOfApplication returns the claims and host directories of an application of a running node.
func VolumesOfApplication(ctx context.Context, in *instance.Instance, name string) ([]string, error) {
	apps, err := listApplications(ctx, in)
	if err != nil {
		return nil, fmt.Errorf("list the applications: %w; --claim needs no running node", err)
	}
	i := slices.IndexFunc(apps, func(app control.Application) bool { return app.Name == name })
	switch {
	case i < 0:
		return nil, fmt.Errorf(`the node has no application %q: "holdfast status" lists them, and --claim restores a claim of none`, name)
	case len(volumesOf(apps[i])) == 0:
		return nil, fmt.Errorf("application %s has neither claims nor hostPath volumes", name)
	default:
		return volumesOf(apps[i]), nil
	}
}

// fillApplications fills claims of a running node. Where possible, it writes the new data first, and stops
// the applications that use the claims only for the swap.
func (f filling) fillApplications(ctx context.Context, a access, session *claimdata.Session) (err error) {
	users := f.runningUsers(ctx)
	if len(users) == 0 {
		return f.fillUnused(ctx, a, session)
	}

	ahead := f
	ahead.ignoreOwnPods = true
	if f.DryRun {
		f.Progress.Step("These applications would be stopped meanwhile: " + strings.Join(users, ", "))
		return ahead.fill(ctx, a, session)
	}
	// A restore that is rejected stops nothing.
	plan, unbound, err := ahead.plan(ctx, a, session)
	if err != nil {
		return err
	}
	if len(unbound) > 0 || !plan.CanWriteAhead() {
		return f.whileStopped(ctx, users, func() error { return f.fillUnused(ctx, a, session) })
	}

	announce(f.Progress, plan, false)
	defer func() { err = errors.Join(err, plan.Discard()) }()
	if err := plan.WriteAhead(ctx, f.source); err != nil {
		return err
	}
	return f.whileStopped(ctx, users, func() error {
		return session.Exclude(ctx, f.names(), func(ctx context.Context) error {
			if err := plan.AwaitUnmounted(ctx); err != nil {
				return err
			}
			return applyClaims(ctx, a.in.Root, plan, f.source, f.Progress)
		})
	})
}

// runningUsers returns the applications that use any of the claims and are not stopped.
func (f filling) runningUsers(ctx context.Context) (names []string) {
	apps, err := listApplications(ctx, f.Instance)
	if err != nil {
		f.Progress.Step(fmt.Sprintf("Warning: cannot list the applications, so none is stopped: %v", err))
	}
	for _, app := range apps {
		if !sets.New(volumesOf(app)...).HasAny(f.names()...) {
			continue
		}
		if app.Stopped {
			f.Progress.Step(fmt.Sprintf(`Application %s is stopped, and stays so until "%s start %[1]s".`, app.Name, f.Instance.Command()))
			continue
		}
		names = append(names, app.Name)
	}
	return names
}

// whileStopped runs restore while applications are stopped. It starts them again even after a failure or an
// interruption, unless only some of their claims have the new data.
func (f filling) whileStopped(ctx context.Context, apps []string, restore func() error) (err error) {
	agent := control.NewClient(f.Instance.ControlSocket())
	for _, name := range apps {
		// A request to stop that has failed may have taken effect.
		defer func() {
			if err != nil && sets.New(unfinishedClaims(f.Instance.Root)...).HasAny(f.names()...) {
				f.Progress.Step(fmt.Sprintf("Application %s stays stopped, because its data may be of different instants.", name))
				return
			}
			err = errors.Join(err, f.start(context.WithoutCancel(ctx), agent, name))
		}()
		f.Progress.Step("stopping application " + name)
		if err := agent.StopApplication(ctx, name); err != nil {
			return fmt.Errorf("stop application %s: %w", name, err)
		}
	}
	return restore()
}

func (f filling) start(ctx context.Context, agent *control.Client, name string) error {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	f.Progress.Step("starting application " + name)
	if err := agent.StartApplication(ctx, name); err != nil {
		return fmt.Errorf(`start application %s: %w: run "%s start %[1]s"`, name, err, f.Instance.Command())
	}
	return nil
}
