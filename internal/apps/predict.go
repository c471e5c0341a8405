package apps

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

// A Prediction is a change of one application that the node would hold.
type Prediction struct {
	Problems []manifest.Problem
	// Blocked are the objects that would be left as they are.
	Blocked []manifest.Key
}

// Predict runs the checks that the node would run if desired replaced applied. It changes nothing, pulls no
// image and renders no chart. others are applied documents that stay as they are.
func Predict(ctx context.Context, cluster *rollout.Cluster, applied, desired, others []manifest.Document) ([]Prediction, error) {
	all := slices.Concat(desired, others)
	in := newInput(manifestdir.Set{Documents: all}, true)

	var predictions []Prediction
	for _, app := range in.applications {
		charts, after := helmchart.Split(app.Documents)
		edit := rollout.Edit{After: after, Opaque: len(charts) > 0, Expected: desired}
		edit.Others = rollout.Edit{Before: all, After: after}.Removed()
		for _, d := range slices.Concat(applied, others) {
			if in.ownerOf(d) == app.Name && !rollout.IsStaticPod(d.Key) && !helmchart.IsDocument(d) {
				edit.Before = append(edit.Before, d)
			}
		}
		unchanged := len(edit.Changed())+len(edit.Added())+len(edit.Removed()) == 0
		if unchanged || len(edit.Before) == 0 || rollout.SkipsPreflight(app.Documents) {
			continue
		}

		findings, err := cluster.Check(ctx, edit)
		if err != nil {
			return nil, fmt.Errorf("check %s: %w", app.Name, err)
		}
		moved, err := cluster.CheckMounts(ctx, edit)
		if err != nil {
			return nil, fmt.Errorf("check %s: %w", app.Name, err)
		}
		prediction := Prediction{Problems: slices.Concat(moved, findings.All())}
		for _, d := range slices.Concat(edit.Before, app.Documents) {
			prediction.Blocked = append(prediction.Blocked, d.Key)
		}
		if len(prediction.Problems) > 0 {
			predictions = append(predictions, prediction)
		}
	}
	return predictions, nil
}
