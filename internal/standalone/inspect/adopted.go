package inspect

import (
	"context"
	"fmt"
	"slices"
	"time"

	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// noteAdopted marks the removals of objects and releases that existed before their documents, and that the node
// therefore keeps. Only Helm's records in the API show that of a release, so it needs a node that is ready.
func noteAdopted(ctx context.Context, in *instance.Instance, changes []manifestdiff.Change, applied []manifest.Document, isReady bool) error {
	adopted, err := applier.Adopted(in.AppliedState())
	if err != nil {
		return fmt.Errorf("read the applied state: %w", err)
	}

	for _, d := range applied {
		isRemoval := func(c manifestdiff.Change) bool { return c.Action == manifestdiff.Remove && c.Object == d.Key.String() }
		if !isReady || !helmchart.IsChart(d) || !slices.ContainsFunc(changes, isRemoval) {
			continue
		}
		isAdopted, err := isAdoptedRelease(ctx, in, d)
		if err != nil {
			return fmt.Errorf("read the release of %s: %w", d.Key, err)
		}
		if isAdopted {
			adopted.Insert(d.Key)
		}
	}
	manifestdiff.NoteAdopted(changes, applied, adopted)
	return nil
}

func isAdoptedRelease(ctx context.Context, in *instance.Instance, chart manifest.Document) (bool, error) {
	api, err := in.AdminConfig()
	if err != nil {
		return false, err
	}
	api.Timeout = time.Minute
	client, err := metadata.NewForConfig(api)
	if err != nil {
		return false, err
	}
	return helmchart.IsAdopted(ctx, client, helmchart.Release(chart))
}
