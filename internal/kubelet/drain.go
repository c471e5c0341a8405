package kubelet

import (
	"context"
	"errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/drain"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
)

// StopPods stops every pod in the runtime, each within its grace period and all before the deadline of ctx, and
// reports each step to progress. Run must have returned. The API objects and the pods' volumes are left unchanged, so
// that the next kubelet starts the same pods again.
func (k *Kubelet) StopPods(ctx context.Context, progress func(string)) error {
	d := drain.Drainer{
		Runtime:    k.env.runtime.client,
		Mark:       poddir.New(k.env.Dir, "").MarkInterrupted,
		StopOrphan: k.pods.syncer.StopOrphan,
		Desired:    k.pods.loop.Pods(),
		Syncer:     k.pods.syncer,
	}
	return d.Stop(ctx, progress)
}

// StopAll is like [Kubelet.StopPods], for a runtime that no kubelet is using. dir is the directory of the last
// kubelet. Without the pods' specs, it stops all containers together.
func StopAll(ctx context.Context, endpoint, dir string, progress func(string)) error {
	return withRuntime(endpoint, func(runtime *cri.Runtime) error {
		dirs := poddir.New(dir, "")
		d := drain.Drainer{Runtime: runtime, Mark: dirs.MarkInterrupted, StopOrphan: podsync.NewStopper(runtime, dirs)}
		return d.Stop(ctx, progress)
	})
}

// RemoveAll removes every container and sandbox from a runtime that no kubelet is using. The pods
// must have been stopped.
func RemoveAll(ctx context.Context, endpoint string) error {
	return withRuntime(endpoint, func(runtime *cri.Runtime) error { return drain.Drainer{Runtime: runtime}.Remove(ctx) })
}

func withRuntime(endpoint string, f func(*cri.Runtime) error) error {
	conn, err := cri.Dial(endpoint)
	if err != nil {
		return err
	}
	err = f(cri.New(conn, cri.Config{}))
	return errors.Join(err, conn.Close())
}
