package podsync

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// classPoll is the poll interval for a RuntimeClass that does not exist yet.
const classPoll = 100 * time.Millisecond

// handler returns the runtime handler of the pod's RuntimeClass, or "" for the default. It waits
// briefly for a missing class, which may be defined in the manifest directory together with the
// pod, to avoid a spurious event.
func (r *run) handler(ctx context.Context) (string, error) {
	name := r.pod.Spec.RuntimeClassName
	if name == nil || *name == "" {
		return "", nil
	}
	noticeCtx, cancel := context.WithTimeout(ctx, r.s.cfg.MountNotice)
	defer cancel()
	for {
		class, err := r.s.cfg.Objects.GetRuntimeClass(noticeCtx, *name)
		switch {
		case err == nil:
			return class.Handler, nil
		case !apierrors.IsNotFound(err):
			return "", err
		case !retry.Sleep(noticeCtx, classPoll):
			return "", fmt.Errorf("%w (create the RuntimeClass with kubectl or, on a standalone node, in the manifest directory)", err)
		}
	}
}
