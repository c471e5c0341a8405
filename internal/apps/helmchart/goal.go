package helmchart

import (
	"context"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A Goal is the version that a release is to have. Releases are named NAMESPACE/NAME.
type Goal struct {
	// Digest identifies the documents and values; see [Controller.Digests].
	Digest string
	// Restore returns to the Helm revision with that digest, if there is one, instead of upgrading.
	Restore bool
	// Replaced are objects that are deleted before the upgrade.
	Replaced []manifest.Key
	// Adopted are objects that the release takes over, if they exist.
	Adopted []manifest.Key
	// Rejected are the digests of versions that must not run on the way to this one.
	Rejected []string
	// Frozen leaves the release and its objects as they are.
	Frozen bool
	// Stopped are the workloads that are not created again if they are missing.
	Stopped []manifest.Key
	// Immutable is set while an edit is held for an immutable field. The remedy is to remove the file for a
	// moment, so the release is then installed afresh instead of restored.
	Immutable bool
	// Watched is set if the goal is a change of a running application, whose failure the caller reports.
	Watched bool
}

// A Status says how far a release has come towards a goal.
type Status struct {
	Progress rollout.Progress
	// Objects are the applied objects that run pods, store data or accept traffic.
	Objects []manifest.Document
	// Frozen is [Goal.Frozen] at the last reconcile.
	Frozen bool

	digest string // of the goal
}

// Status returns the status of a release whose goal has a digest. It is safe for concurrent use.
func (c *Controller) Status(release, digest string) Status {
	status, known := (*c.statuses.Load())[release]
	if !known || status.digest != digest {
		status.Progress = rollout.Progress{Applying: true}
	}
	return status
}

// Reconciled fires after each reconcile. It is for one receiver.
func (c *Controller) Reconciled() <-chan struct{} { return c.reconciled }

// ValuesChanged fires when a Secret that a chart names may have changed. It is for one receiver.
func (c *Controller) ValuesChanged() <-chan struct{} { return c.valuesChanged }

// status returns the status of the operation's release.
func (o *operation) status(state *releaseState) Status {
	status := Status{Objects: state.objects.summary, Frozen: o.goal.Frozen, digest: o.goal.Digest}
	f := o.lastFailure(state)
	at := rollout.ObjectOf(o.chart.doc.Key)

	switch {
	case o.goal.isReached(o.history):
	case state.err != nil:
		status.Progress.Rejection = &rollout.Failure{Object: at, Message: state.err.Error()}
	case f != failure{}:
		status.Progress.Rejection = &rollout.Failure{Object: at, Message: f.Message, Log: f.Log}
		status.Progress.Final = o.goal.isExhausted(o.history)
	default:
		status.Progress.Applying = true
	}
	return status
}

// lastFailure returns the recorded failure of the last attempt at the goal, or zero.
func (o *operation) lastFailure(state *releaseState) failure {
	last := o.history.last()
	if n := len(o.history); state.isRunning() && last.isPending() && n > 1 {
		last = o.history[n-2] // the running operation has added a revision
	}
	if last.status != statusFailed || last.failure.Digest != o.goal.Digest {
		return failure{}
	}
	return last.failure
}

// Reapply makes Run undo the changes of other clients to the objects of a deployed release, without hooks.
// It is safe for concurrent use.
func (c *Controller) Reapply(ctx context.Context, release string) error {
	namespace, name, _ := strings.Cut(release, "/")
	histories, err := c.histories(ctx, namespace)
	last := histories[types.NamespacedName{Namespace: namespace, Name: name}].last()
	if err != nil || last.status != statusDeployed || last.failure.Unfinished {
		return err
	}
	return c.patchRevision(ctx, namespace, last, nil, map[string]any{failureAnnotation: failure{Drifted: true}.encode()})
}

// A Past is what Helm's records say of a release for which the caller has no record. Its digests may be empty.
type Past struct {
	// Applied is the version in the API, and Good the last version that has worked.
	Applied, Good string
}

// Pasts returns the past of each installed release that a document was applied to. It is safe for concurrent use.
func (c *Controller) Pasts(ctx context.Context) (map[string]Past, error) {
	histories, err := c.histories(ctx, "")
	if err != nil {
		return nil, err
	}

	pasts := map[string]Past{}
	for release, h := range histories {
		if h.isInstalled() && h.wasDeployed() && h.last().digest != "" {
			pasts[release.String()] = h.past()
		}
	}
	return pasts, nil
}

func (h history) past() Past {
	good, _ := h.lastWith(statusDeployed, statusSuperseded)
	return Past{Applied: h.last().digest, Good: good.digest}
}
