package top

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A Window is the value of --window. Zero means that it is not set.
type Window time.Duration

// Set parses a window from the command line.
func (w *Window) Set(text string) error {
	d, err := cli.ParseDuration(text)
	if err != nil {
		return err
	}
	window, err := v1alpha1.ParseWindow(d.String())
	*w = Window(window)
	return err
}

func (w *Window) String() string {
	if *w == 0 {
		return ""
	}
	return time.Duration(*w).String()
}

// IsLong reports whether the window exceeds the history of pods and containers.
func (w *Window) IsLong() bool { return time.Duration(*w) > v1alpha1.RecentWindow }

// Type names the flag's value in help texts.
func (*Window) Type() string { return "duration" }

// params returns the query for the scope's window. It selects by a field unless value is empty.
func (scope Scope) params(field, value string) url.Values {
	params := url.Values{}
	if value != "" {
		params.Set("fieldSelector", fields.OneTermEqualSelector(field, value).String())
	}
	if scope.Window > 0 {
		params.Set(v1alpha1.ParamWindow, scope.Window.String())
		params.Set(v1alpha1.ParamSeries, "true")
	}
	return params
}

// AnnotateNodes adds what the metrics server knows to a report's nodes.
func (s *Source) AnnotateNodes(ctx context.Context, r *Report, scope Scope) error {
	params := scope.params("metadata.name", scope.Node)
	params.Set(v1alpha1.ParamDetails, "true")
	byName, err := listByName(ctx, s, "", v1alpha1.NodeUsages, params, func(n *v1alpha1.NodeUsage) *metav1.ObjectMeta { return &n.ObjectMeta })
	for i := range r.Nodes {
		if n := byName[objectKey{name: r.Nodes[i].NodeName}]; n != nil {
			r.Nodes[i].Metrics = &n.NodeStats
			r.noteMissingHistory(n.Absent)
		}
	}
	return err
}

// AnnotatePods adds what the metrics server knows to a report's pods.
func (s *Source) AnnotatePods(ctx context.Context, r *Report, scope Scope) error {
	params := scope.params("spec.nodeName", scope.Node)
	if scope.Pod != "" {
		params = scope.params("metadata.name", scope.Pod)
	}
	params.Set(v1alpha1.ParamDetails, strconv.FormatBool(scope.Details))
	byName, err := listByName(ctx, s, scope.Namespace, v1alpha1.PodUsages, params, func(p *v1alpha1.PodUsage) *metav1.ObjectMeta { return &p.ObjectMeta })
	for i := range r.Pods {
		pod := &r.Pods[i]
		if p := byName[objectKey{pod.PodRef.Namespace, pod.PodRef.Name}]; p != nil && p.NodeName == pod.NodeName {
			pod.Metrics = &p.PodStats
			r.noteMissingHistory(p.Absent)
		}
	}
	return err
}

// AnnotateVolumes adds what the metrics server knows to a report's persistent volumes.
func (s *Source) AnnotateVolumes(ctx context.Context, r *Report, scope Scope) error {
	if r.ClaimsOnly || !slices.ContainsFunc(r.Volumes, func(v Volume) bool { return v.PVCRef != nil }) {
		return nil
	}
	params := scope.params("spec.nodeName", scope.Node)
	byName, err := listByName(ctx, s, scope.Namespace, v1alpha1.Volumes, params, func(v *v1alpha1.VolumeMetrics) *metav1.ObjectMeta { return &v.ObjectMeta })
	for i := range r.Volumes {
		if claim := r.Volumes[i].PVCRef; claim != nil {
			if v := byName[objectKey{claim.Namespace, claim.Name}]; v != nil {
				r.Volumes[i].Growth = v.Growth
				r.Volumes[i].History = v.History
				r.noteMissingHistory(v.Absent)
			}
		}
	}
	return err
}

// noteMissingHistory records why an object has no history.
func (r *Report) noteMissingHistory(absent v1alpha1.Absent) {
	if why := absent["history"]; why != "" && !slices.Contains(r.NoHistory, why) {
		r.NoHistory = append(r.NoHistory, why)
	}
}

type objectKey struct{ namespace, name string }

// listByName lists a resource, keyed by namespace and name. The request has a timeout, so that what the kubelets
// have reported is still printed if the metrics server hangs.
func listByName[T any](ctx context.Context, s *Source, namespace, resource string, params url.Values, meta func(*T) *metav1.ObjectMeta) (map[objectKey]*T, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	items, err := list[T](ctx, s, v1alpha1.Path, namespace, resource, params)
	byName := make(map[objectKey]*T, len(items))
	for i := range items {
		m := meta(&items[i])
		byName[objectKey{m.Namespace, m.Name}] = &items[i]
	}
	return byName, err
}
