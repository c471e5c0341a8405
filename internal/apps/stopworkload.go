package apps

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// StopWorkload is Stop for one workload. It pauses the application, because a revision is good only if all of
// it has run. With its last workload, the application is stopped.
func (c *Controller) StopWorkload(ctx context.Context, name string, workload health.Object) error {
	return c.stop(ctx, name, func(a *application) (manifest.Key, error) {
		key, err := a.stoppable(workload)
		if err != nil || len(without(a.runningWorkloads(), key)) == 0 {
			return manifest.Key{}, err
		}
		return key, nil
	})
}

// StartWorkload undoes the stop of one workload. With the last of the stopped workloads it is Start, unless the
// owner has paused the application.
func (c *Controller) StartWorkload(ctx context.Context, name string, workload health.Object) error {
	return c.withGoneData(ctx, name, func(ctx context.Context, a *application, gone []datastate.Gone) error {
		key, err := a.stoppable(workload)
		if err != nil {
			return err
		}
		if a.stop != nil && a.stop.only != key && len(a.stoppableWorkloads()) > 1 {
			return errStopping
		}
		a.cancelStop()

		stayStopped := without(without(a.stoppableWorkloads(), a.runningWorkloads()...), key)
		if len(stayStopped) == 0 && !a.PausedByOwner {
			return c.start(ctx, a)
		}
		d, _ := rollout.Find(a.objects, key)
		return c.beginRevival(a, []manifest.Document{d}, stayStopped, gone)
	})
}

// stoppable returns the key of a workload that can be stopped and started.
func (a *application) stoppable(workload health.Object) (manifest.Key, error) {
	for _, key := range a.stoppableWorkloads() {
		if rollout.ObjectOf(key) == workload {
			return key, nil
		}
	}
	return manifest.Key{}, fmt.Errorf("%s is not one of its Deployments, StatefulSets, DaemonSets and CronJobs", workload)
}

// stoppableWorkloads returns the workloads of the active revision other than Jobs, which run to their end.
func (a *application) stoppableWorkloads() []manifest.Key {
	var keys []manifest.Key
	for _, d := range a.objects {
		if rollout.IsWorkload(d.Key) && !rollout.IsJob(d.Key) {
			keys = append(keys, d.Key)
		}
	}
	return keys
}

// runningWorkloads returns the stoppable workloads that are not stopped.
func (a *application) runningWorkloads() []manifest.Key {
	if a.run == stopped {
		return nil
	}
	return without(a.stoppableWorkloads(), a.StoppedWorkloads...)
}

// stoppedObjects returns the workloads that were stopped one by one, and the Services that lead only to them.
func (a *application) stoppedObjects() (absent, services []health.Object) {
	selectsAny := func(service *v1.Service, keys []manifest.Key) bool {
		return slices.ContainsFunc(a.objects, func(d manifest.Document) bool {
			pod, _ := d.Pod()
			return slices.Contains(keys, d.Key) && workloads.Selects(service, d.Key.Namespace, pod.Labels)
		})
	}
	for _, key := range a.StoppedWorkloads {
		absent = append(absent, rollout.ObjectOf(key))
	}
	for _, d := range a.objects {
		if service, ok := d.Object.(*v1.Service); ok && selectsAny(service, a.StoppedWorkloads) && !selectsAny(service, a.runningWorkloads()) {
			services = append(services, rollout.ObjectOf(d.Key))
		}
	}
	return absent, services
}

func without(keys []manifest.Key, others ...manifest.Key) []manifest.Key {
	return slices.DeleteFunc(slices.Clone(keys), func(key manifest.Key) bool { return slices.Contains(others, key) })
}
