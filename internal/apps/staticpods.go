package apps

import (
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// describeStaticPods adds the static pods of an application: those that are in one of its files or in its directory,
// or use one of its claims. A stop does not reach them, so each gets a warning while the application is stopped.
func (c *Controller) describeStaticPods(a *application, view *control.Application) []health.Problem {
	if c.input == nil {
		return nil
	}
	isOwnClaim := func(claim manifest.Key) bool { return slices.Contains(view.Claims, claim.Namespace+"/"+claim.Name) }

	var warnings []health.Problem
	for _, pod := range c.input.staticPods {
		claims := rollout.ClaimsOf([]manifest.Document{pod}).UnsortedList()
		isInDirectory := a.source != nil && slices.Contains(a.source.StaticPods, pod.Key)
		if !isInDirectory && !slices.Contains(view.Files, pod.File) && !slices.ContainsFunc(claims, isOwnClaim) {
			continue
		}
		view.StaticPods = append(view.StaticPods, rollout.ObjectOf(pod.Key))
		if view.Stopped {
			warnings = append(warnings, pod.Warning(health.StaticPodNotStopped, "",
				fmt.Sprintf("this static pod is not stopped along with application %s, and may still write its data", view.Name),
				"to stop the pod, remove it from its file; to let it stop with the application, turn it into a Deployment"))
		}
	}
	return warnings
}
