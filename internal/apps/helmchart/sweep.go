package helmchart

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// sweep deletes the pods and Jobs of the releases' abandoned revisions, because an upgrade would wait
// for them forever. It reports whether it must run again.
func (c *Controller) sweep(ctx context.Context, desired *desiredState) (again bool, err error) {
	if len(desired.charts) == 0 {
		return false, nil
	}
	owns := func(_ string, obj metav1.Object) bool {
		// A Kubernetes operator may copy the annotations of its custom resource to the objects that it
		// controls. Those objects are not the release's.
		return desired.charts[applier.ReleaseOf(obj)] != nil && metav1.GetControllerOf(obj) == nil
	}
	again, err = c.sweeper.Sweep(ctx, rollout.Scope{Owns: owns})
	for _, state := range c.releases {
		if state.step == stepUpgrade {
			again = true // Helm may not have applied its objects yet
		}
	}
	return again, err
}
