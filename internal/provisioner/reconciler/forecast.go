package reconciler

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Forecast returns what will happen to each local PV of the node at its release, sorted by path. It
// writes nothing and opens no volume exclusively. The cache must have been populated and scanned;
// of the Config only Cache, Inventory and Ledger are used.
func (r *Reconciler) Forecast(ctx context.Context) []lifecycle.Forecast {
	scan := r.cfg.Cache.Scan()
	forecasts := []lifecycle.Forecast{}
	for _, pv := range r.cfg.Cache.PVs() {
		if pv.Spec.Local == nil {
			continue
		}
		path := localpv.Path(pv)
		forecast := lifecycle.Forecast{
			PV:      pv.Name,
			Path:    path,
			Phase:   cmp.Or(pv.Status.Phase, v1.VolumePending),
			Outcome: lifecycle.OutcomeBlocked,
		}
		switch f, configured := r.findClass(scan, path); {
		case !r.owns(pv):
			forecast.Outcome = lifecycle.OutcomeIgnored
			forecast.Reason = "was not created by this node's provisioner"
		case !configured:
			forecast.Reason = fmt.Sprintf("no class of storageClassMap has %q in its hostDir", path)
		case scan.Failed[f.ClassName] != nil:
			forecast.Reason = scan.Failed[f.ClassName].Error()
		default:
			f.Entry = r.entry(ctx, scan, f)
			f = r.factsWithPV(ctx, scan, f, pv)
			if f.Record.Identity.MayBe(f.Entry.Identity) {
				f.Record, _ = r.survey(scan).Recognize(f.Record, pv, path, f.Entry.Identity)
			}
			forecast.Outcome, forecast.Reason = lifecycle.AtRelease(f)
			forecast.Withdrawal = lifecycle.Withdrawal(f)
		}
		forecasts = append(forecasts, forecast)
	}
	slices.SortFunc(forecasts, func(a, b lifecycle.Forecast) int { return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.PV, b.PV)) })
	return forecasts
}
