package editguard

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A Prediction is an edit of one file that the node would block.
type Prediction struct {
	Problems []manifest.Problem
	// Blocked are the objects that would be left unchanged.
	Blocked []manifest.Key
}

// Predict runs the checks that the node would run if desired replaced applied. It changes nothing, and pulls
// no image. others are applied documents that stay as they are.
func Predict(ctx context.Context, cluster *rollout.Cluster, applied, desired, others []manifest.Document) ([]Prediction, error) {
	files, defined := groupByFile(desired)
	var predictions []Prediction
	for _, file := range slices.Sorted(maps.Keys(files)) {
		edit := rollout.Edit{After: files[file]}
		for _, d := range applied {
			newFile, isDefined := defined[d.Key]
			isRemoved := !isDefined && d.File == file && !rollout.IsStaticPod(d.Key)
			if newFile == file || isRemoved {
				edit.Before = append(edit.Before, d)
			}
		}
		if len(edit.Changed())+len(edit.Removed()) == 0 {
			continue
		}
		edit.Others = slices.DeleteFunc(slices.Concat(desired, others), func(d manifest.Document) bool { return defined[d.Key] == file })

		findings, err := cluster.Preflight(ctx, edit, nil)
		if err != nil {
			return nil, fmt.Errorf("check %s: %w", file, err)
		}
		// An object that another file provides would exist a moment later, so it does not count as missing.
		findings.Missing = slices.DeleteFunc(findings.Missing, func(m rollout.Missing) bool { return m.External && m.IsProvidedBy(desired) })
		if !findings.Blocked() {
			continue
		}
		prediction := Prediction{Problems: findings.Problems()}
		for _, d := range edit.Before {
			prediction.Blocked = append(prediction.Blocked, d.Key)
		}
		predictions = append(predictions, prediction)
	}
	return predictions, nil
}
