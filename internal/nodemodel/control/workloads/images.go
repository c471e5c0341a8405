package workloads

import (
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// An ImageGuard prevents the removal of an image from leaving a workload unable to start.
type ImageGuard struct {
	Objects      *Objects
	Applications []control.Application
	// Pinned lists the names and digests of the images that are exempt from garbage collection. Those
	// are mostly images that were loaded from a file, so the node may be unable to pull them again.
	Pinned []string
	// Force permits the removal of a loaded image that a pod or workload needs.
	Force bool
}

// Check returns an error if the image with the fully qualified name ref must not be removed. Otherwise
// it returns a warning if a pod, workload or application uses the image, or "".
func (g ImageGuard) Check(ref string) (warning string, err error) {
	users := g.Objects.imageUsers(ref)
	if len(users) == 0 {
		return g.applicationWarning(ref), nil
	}
	if !slices.Contains(g.Pinned, ref) {
		return fmt.Sprintf("%s uses %s, and will not start unless it can pull it", users[0], ref), nil
	}

	firstActive := slices.IndexFunc(users, func(u imageUser) bool { return !u.Idle })
	switch {
	case firstActive < 0 || g.Force:
		return fmt.Sprintf("%s uses %s, and will not start until you load it again", users[0], ref), nil
	case users[firstActive].Object.Kind == "Pod":
		return "", fmt.Errorf("%s uses it: delete or update that pod first", users[firstActive])
	default:
		return "", fmt.Errorf("%s uses it, and would not start again: delete or update that workload first, or add --force", users[firstActive])
	}
}

// applicationWarning returns a warning if an application needs an image that none of its present workloads names.
func (g ImageGuard) applicationWarning(ref string) string {
	hasName := func(pin string) bool {
		written, _, _ := strings.Cut(pin, "@")
		return pinMatches(written, []string{ref})
	}
	for _, app := range g.Applications {
		if slices.ContainsFunc(neededImages(app), hasName) {
			return fmt.Sprintf("application %s needs %s for its files or for a rollback, so it must be pulled or loaded again", app.Name, ref)
		}
	}
	return ""
}

// An imageUser is a workload or pod that names an image.
type imageUser struct {
	Object health.Object
	// Idle means that the workload starts no pod until it is scaled up or resumed.
	Idle bool
}

func (u imageUser) String() string {
	return strings.ToLower(u.Object.Kind) + " " + u.Object.Namespace + "/" + u.Object.Name
}

// imageUsers returns the pods and then the workloads that need an image for their next start. ref is a
// fully qualified name.
func (o *Objects) imageUsers(ref string) []imageUser {
	refs := []string{ref}
	var users []imageUser
	for _, pod := range o.Pods {
		active := !HasEnded(pod) && pod.DeletionTimestamp == nil
		if active && criconfig.UsesAnyImage(pod, refs) {
			users = append(users, imageUser{Object: Ref("Pod", pod)})
		}
	}
	for _, w := range o.Workloads() {
		finished := w.outcome == control.WorkloadComplete || w.outcome == control.WorkloadFailed
		if finished || w.Template == nil || !criconfig.UsesAnyImage(&v1.Pod{Spec: w.Template.Spec}, refs) {
			continue
		}
		idle := w.Desired == 0
		if w.Object.Kind == "CronJob" {
			idle = w.outcome == control.WorkloadPaused
		}
		users = append(users, imageUser{Object: w.Object, Idle: idle})
	}
	return users
}
