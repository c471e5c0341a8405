package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A PortWait is a change that has passed all checks but that of its ports.
type PortWait struct {
	conflicts []hostport.Conflict
	// Released are the ports that the change would give up.
	Released []hostport.Request
}

// checkPorts holds an edit that adds a port of the host which is in use, unless the holder is about to give it up.
// The holder would keep the port, so the application would give up its old ports and get no new ones.
func (r *run) checkPorts(ctx context.Context) error {
	released := r.ReleasedPorts(r.Edit)
	inReturn := releasedInReturn(released, r.PortWaits)
	report := func(conflicts []hostport.Conflict, add func(d manifest.Document, message string, remedy shellword.Remedy)) {
		for _, conflict := range conflicts {
			remedy := shellword.Remedyf("choose another port, or free this one")
			if conflict.IsService() && conflict.Holder.Kind == "Service" {
				remedy = hostport.ShareRemedy
			}
			for _, d := range r.After {
				if rollout.ObjectOf(d.Key) == conflict.Owner && !conflict.EndsWith(inReturn) {
					add(d, conflict.Error(), remedy)
				}
			}
		}
	}

	// The Services of a new application have no port to lose, so they only wait.
	if r.First && r.Preview {
		conflicts, err := r.conflictsOf(ctx, slices.DeleteFunc(r.Cluster.PortRequests(r.After), func(p hostport.Request) bool { return !p.IsService() }))
		if err != nil {
			return err
		}
		report(conflicts, func(d manifest.Document, message string, remedy shellword.Remedy) {
			r.found.Warnings = append(r.found.Warnings, d.Warning(health.ServicePortInUse, "", message, remedy))
		})
	}

	conflicts, err := r.conflictsOf(ctx, r.Cluster.AddedPorts(r.Edit))
	if len(conflicts) > 0 && len(r.found.immutable) == 0 {
		r.found.PortWait = &PortWait{conflicts: conflicts, Released: released}
	}
	report(conflicts, func(d manifest.Document, message string, remedy shellword.Remedy) { r.hold(d, "", message, remedy) })
	return err
}

// conflictsOf returns the conflicts of some of the edit's requests with holders outside the application.
func (r *run) conflictsOf(ctx context.Context, requests []hostport.Request) ([]hostport.Conflict, error) {
	if len(requests) == 0 {
		return nil, nil
	}
	conflicts, err := r.Cluster.PortConflicts(ctx, requests)
	if err != nil {
		return nil, fmt.Errorf("check the host's ports: %w", err)
	}

	own := slices.Concat(r.Before, r.After)
	return slices.DeleteFunc(conflicts, func(conflict hostport.Conflict) bool {
		mayBeOwnProcess := conflict.Process != "" && slices.ContainsFunc(r.Before, rollout.UsesHostNetwork)
		return mayBeOwnProcess || slices.ContainsFunc(own, func(d manifest.Document) bool { return rollout.ObjectOf(d.Key) == conflict.Holder })
	}), nil
}

// ReleasedPorts returns the requests that their owners give up in an edit.
func (c *Checker) ReleasedPorts(e rollout.Edit) []hostport.Request {
	after := c.Cluster.PortRequests(e.After)
	return slices.DeleteFunc(c.Cluster.PortRequests(e.Before), func(old hostport.Request) bool {
		return slices.ContainsFunc(after, func(r hostport.Request) bool { return r.Owner == old.Owner && r.Overlaps(old.Port) })
	})
}

// releasedInReturn returns the ports that the waiting changes give up once another change has given up released.
// A waiting change counts only if it then gets all of its ports, so changes that swap ports go ahead together or
// not at all.
func releasedInReturn(released []hostport.Request, waits []PortWait) []hostport.Request {
	for {
		var inReturn []hostport.Request
		for _, w := range waits {
			inReturn = append(inReturn, w.Released...)
		}
		remaining := slices.DeleteFunc(slices.Clone(waits), func(w PortWait) bool {
			return slices.ContainsFunc(w.conflicts, func(c hostport.Conflict) bool { return !c.EndsWith(released) && !c.EndsWith(inReturn) })
		})
		if len(remaining) == len(waits) {
			return inReturn
		}
		waits = remaining
	}
}
