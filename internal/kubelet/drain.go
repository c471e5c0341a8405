package kubelet

import (
	"context"
	"errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/drain"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
)

// StopPods stops every pod in the runtime, each within its grace period, and reports each step to
// progress. Run must have returned. The API objects and the pods' volumes are left unchanged, so
// that the next kubelet starts the same pods again.
func (k *Kubelet) StopPods(ctx context.Context, progress func(string)) error {
	d := drain.Drainer{Runtime: k.env.runtime.client, Mark: k.pods.dirs.MarkInterrupted, Syncer: k.pods.syncer, Desired: k.pods.loop.Pods()}
	return d.Stop(ctx, progress)
}

// StopAll stops every pod in a runtime that no kubelet is using, and reports each step to progress.
// dir is the kubelet's Config.Dir. Without the pods' specs, StopAll runs no hooks.
func StopAll(ctx context.Context, endpoint, dir string, progress func(string)) error {
	return withDrainer(endpoint, func(d drain.Drainer) error {
		d.Mark = poddir.New(dir, "").MarkInterrupted
		return d.Stop(ctx, progress)
	})
}

// RemoveAll removes every container and sandbox from a runtime that no kubelet is using. The pods
// must have been stopped.
func RemoveAll(ctx context.Context, endpoint string) error {
	return withDrainer(endpoint, func(d drain.Drainer) error { return d.Remove(ctx) })
}

func withDrainer(endpoint string, f func(drain.Drainer) error) error {
	conn, err := cri.Dial(endpoint)
	if err != nil {
		return err
	}
	err = f(drain.Drainer{Runtime: cri.New(conn, cri.Config{})})
	return errors.Join(err, conn.Close())
}
