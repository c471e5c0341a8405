package top

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// list fetches the items of a resource under path from the metrics server.
func list[T any](ctx context.Context, s *Source, path, namespace, resource string, params url.Values) ([]T, error) {
	request := s.api.RESTClient().Get().AbsPath(path).NamespaceIfScoped(namespace, namespace != "").Resource(resource).SetHeader("Accept", "application/json")
	for name := range params {
		request.Param(name, params.Get(name))
	}
	result := request.Do(ctx)
	data, err := result.Raw()
	switch {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("list %s: %w: this needs Holdfast's metrics server and the APIService %s.%s", resource, result.Error(), v1alpha1.Version, v1alpha1.Group)
	case apierrors.IsServiceUnavailable(err):
		return nil, fmt.Errorf("list %s: %w: %s", resource, result.Error(), s.whyUnavailable(ctx))
	case err != nil:
		return nil, fmt.Errorf("list %s: %w", resource, result.Error())
	}
	var all v1alpha1.List[T]
	if err := json.Unmarshal(data, &all); err != nil {
		return nil, fmt.Errorf("list %s: %w", resource, err)
	}
	return all.Items, nil
}

// Scrapes returns the metrics server's scrape status of the nodes that match a label selector.
func (s *Source) Scrapes(ctx context.Context, selector string) ([]v1alpha1.ScrapeStatus, error) {
	params := url.Values{"labelSelector": {selector}}
	items, err := list[v1alpha1.NodeScrape](ctx, s, v1alpha1.Path, "", v1alpha1.NodeScrapes, params)
	// A server that was deployed with upstream's manifests is reached only through metrics.k8s.io/v1beta1.
	if apierrors.IsNotFound(err) {
		items, err = list[v1alpha1.NodeScrape](ctx, s, "/apis/metrics.k8s.io/v1beta1", "", v1alpha1.NodeScrapes, params)
	}
	nodes := make([]v1alpha1.ScrapeStatus, len(items))
	for i := range items {
		nodes[i] = items[i].Status
	}
	return nodes, err
}

// Claims fetches the usage of persistent volumes from the metrics server, in one request. The
// report has only volumes.
func (s *Source) Claims(ctx context.Context, scope Scope) (*Report, error) {
	items, err := list[v1alpha1.VolumeMetrics](ctx, s, v1alpha1.Path, scope.Namespace, v1alpha1.Volumes, scope.params("", ""))
	if err != nil {
		return nil, err
	}
	r := &Report{Volumes: []Volume{}, ClaimsOnly: true}
	for i := range items {
		for _, m := range items[i].Mounts {
			if scope.includesNode(m.NodeName) && scope.includesPod(items[i].Namespace, m.PodName) {
				r.Volumes = append(r.Volumes, claimVolume(&items[i], m))
				r.noteMissingHistory(items[i].Absent)
			}
		}
	}
	return r, nil
}

// Volumes is Report, falling back to Claims if the user is not authorized to query kubelets.
func (s *Source) Volumes(ctx context.Context, scope Scope) (*Report, error) {
	r, err := s.Report(ctx, scope)
	if err == nil && len(r.Nodes) == 0 {
		if i := slices.IndexFunc(r.Failed, apierrors.IsForbidden); i >= 0 {
			err = r.Failed[i]
		}
	}
	if !apierrors.IsForbidden(err) {
		return r, err
	}
	r, errClaims := s.Claims(ctx, scope)
	if errClaims != nil {
		return nil, errors.Join(err, errClaims)
	}
	return r, nil
}

func claimVolume(v *v1alpha1.VolumeMetrics, m v1alpha1.Mount) Volume {
	return Volume{
		NodeName: m.NodeName, PodRef: statsapi.PodReference{Namespace: v.Namespace, Name: m.PodName}, Kind: "persistentVolumeClaim",
		Growth: v.Growth, History: v.History,
		VolumeStats: statsapi.VolumeStats{
			Name: m.VolumeName, PVCRef: &statsapi.PVCReference{Namespace: v.Namespace, Name: v.Name},
			FsStats: statsapi.FsStats{
				Time: v.Timestamp, UsedBytes: unsigned(v.UsedBytes), CapacityBytes: unsigned(v.CapacityBytes), AvailableBytes: unsigned(v.AvailableBytes),
				InodesUsed: unsigned(v.InodesUsed), Inodes: unsigned(v.Inodes), InodesFree: unsigned(v.InodesFree),
			},
		},
	}
}
