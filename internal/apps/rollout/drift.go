package rollout

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// RevertDrift returns earlier together with the reconfigurations that may result when After is applied again at
// the end of a pause. [WithoutUnchanged] later drops those whose values have stayed the same.
func (e Edit) RevertDrift(ctx context.Context, earlier []Reconfiguration, read DataFunc, now time.Time) ([]Reconfiguration, error) {
	all := slices.Clone(earlier)
	for _, d := range slices.Concat(e.After, e.Others) {
		if restartPolicyOf(d) == "false" {
			continue
		}
		uses, err := e.driftedUses(ctx, d, read)
		if err != nil {
			return nil, err
		}
		if len(uses) == 0 {
			continue
		}

		mounted := sets.New[string]()
		for _, u := range uses {
			if u.AsFiles {
				mounted.Insert(string(u.Object.Kind) + " " + u.Object.Name)
			}
		}
		all = append(all, Reconfiguration{Workload: d.Key, Time: now, Replace: e.restartsOnEdit(d), Drift: true, Mounted: sets.List(mounted), compared: uses})
	}
	return all, nil
}

// driftedUses returns the uses of a workload whose values in the API may differ from those of the edit.
func (e Edit) driftedUses(ctx context.Context, d manifest.Document, read DataFunc) ([]liveUse, error) {
	_, isOwn := Find(e.After, d.Key)
	mayBeUnlisted := isOwn && e.Opaque

	var uses []liveUse
	for _, u := range usesOf(d) {
		definition, isDefined := Find(e.After, keyOf(u.Object))
		if !isDefined && !mayBeUnlisted {
			continue
		}
		live, err := read(ctx, keyOf(u.Object))
		if err != nil {
			return nil, err
		}
		if live != nil && (!isDefined || changesValues(u, live, DataOf(definition.Object))) {
			uses = append(uses, liveUse{Use: u, before: live})
		}
	}
	return uses, nil
}
