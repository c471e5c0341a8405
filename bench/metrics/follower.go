package main

import (
	"context"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// followDiscovery imitates the cluster cache of Argo CD, which watches every resource that advertises list and
// watch, except those of metrics.k8s.io. It returns when a request fails or ctx is done.
func followDiscovery(ctx context.Context, server *server) error {
	for {
		var discovered metav1.APIResourceList
		if err := server.decode(ctx, v1alpha1.Path, &discovered); err != nil {
			return err
		}

		watches, watchCtx := errgroup.WithContext(ctx)
		for _, r := range discovered.APIResources {
			if slices.Contains(r.Verbs, "list") && slices.Contains(r.Verbs, "watch") {
				watches.Go(func() error {
					_, err := server.get(watchCtx, query{path: v1alpha1.Path + "/" + r.Name + "?watch=true"}, io.Discard)
					return err
				})
			}
		}
		if err := watches.Wait(); err != nil || !retry.Sleep(ctx, time.Minute) {
			return err
		}
	}
}
