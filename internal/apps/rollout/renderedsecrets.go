package rollout

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A chart may render a new random password each time, while the node retains the applied password. So the edit
// does not show whether a rendered Secret changes, and the functions of this file compare it in the API instead.
// The values stay in memory. After a crash or a failed read, the Secret counts as changed.

// A liveUse is the use of an object that is compared in the API. before is the content before the edit, or nil
// until it is read.
type liveUse struct {
	podvolumes.Use
	before Data
}

// onlyRenderedSecrets returns the uses if all of them are of rendered Secrets, and otherwise nil.
func (e Edit) onlyRenderedSecrets(uses []podvolumes.Use) []liveUse {
	var secrets []liveUse
	for _, u := range uses {
		if u.Object.Kind != podvolumes.RefSecret || !e.Rendered.Has(keyOf(u.Object)) {
			return nil
		}
		secrets = append(secrets, liveUse{Use: u})
	}
	return secrets
}

// joinCompared returns what is compared for an edit that overtakes another, as when the owner corrects a failed hook.
// If either edit has a certain change, there is nothing to compare.
func joinCompared(earlier, later []liveUse) []liveUse {
	if len(earlier) == 0 || len(later) == 0 {
		return nil
	}
	return slices.Concat(earlier, later)
}

// A DataFunc is [Cluster.Data].
type DataFunc func(context.Context, manifest.Key) (Data, error)

// ReadSecrets completes new reconfigurations. It must be called before their edit is applied.
func ReadSecrets(ctx context.Context, all []Reconfiguration, read DataFunc) {
	for i, r := range all {
		for j, u := range r.compared {
			if u.before != nil {
				continue
			}
			data, err := read(ctx, keyOf(u.Object))
			if err != nil || data == nil {
				all[i].compared = nil
			}
			r.compared[j].before = data
		}
	}
}

// WithoutUnchanged returns the reconfigurations that have changed a value. Their edit must have been applied.
func WithoutUnchanged(ctx context.Context, all []Reconfiguration, read DataFunc) []Reconfiguration {
	hasChanged := func(u liveUse) bool {
		after, err := read(ctx, keyOf(u.Object))
		return err != nil || changesValues(u.Use, u.before, after)
	}
	return slices.DeleteFunc(slices.Clone(all), func(r Reconfiguration) bool {
		return len(r.compared) > 0 && !slices.ContainsFunc(r.compared, hasChanged)
	})
}
