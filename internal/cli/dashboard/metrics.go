package dashboard

import (
	"context"
	"errors"
	"net/url"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/tools/cache"
	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/cli/dashboard/apicache"
	"github.com/holdfast-dev/holdfast/internal/cli/top"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

var errNoMetricsServer = errors.New("it needs Holdfast's metrics server and the APIService " + v1alpha1.Version + "." + v1alpha1.Group)

// listMetrics lists a resource of the metrics server. Even a single object is requested as a list that
// selects its name, because "not found" then always means that the server is missing.
func listMetrics[T any](ctx context.Context, c *cluster, p *page, namespace, resource string, query url.Values) []T {
	scope := ""
	if namespace != "" {
		scope = "namespaces/" + namespace
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if p.metricsTimedOut {
		cancel() // Only the cache is used from now on, so that a hung server costs a page one timeout.
	}
	all, err := get[v1alpha1.List[T]](ctx, c, max(usageMaxAge, 3*c.refreshPeriod()), query, v1alpha1.Path, scope, resource)
	p.metricsTimedOut = p.metricsTimedOut || errors.Is(err, context.DeadlineExceeded)
	if apierrors.IsNotFound(err) {
		err = errNoMetricsServer
	}
	p.note("usage ("+resource+")", err)
	return all.Items
}

// podUsage returns the usage and history of some pods.
func (c *cluster) podUsage(ctx context.Context, p *page, pods []cache.ObjectName, w window, details bool) map[cache.ObjectName]*v1alpha1.PodStats {
	if len(pods) == 0 {
		return nil
	}
	names := make([]string, len(pods))
	for i, pod := range pods {
		names[i] = pod.String()
		if c.namespace != "" {
			names[i] = pod.Name
		}
	}
	query := w.query(names...)
	if details {
		query.Set(v1alpha1.ParamDetails, "true")
	}
	return byPod(listMetrics[v1alpha1.PodUsage](ctx, c, p, c.namespace, v1alpha1.PodUsages, query))
}

func byPod(items []v1alpha1.PodUsage) map[cache.ObjectName]*v1alpha1.PodStats {
	usage := make(map[cache.ObjectName]*v1alpha1.PodStats, len(items))
	for i := range items {
		usage[cache.MetaObjectToName(&items[i])] = &items[i].PodStats
	}
	return usage
}

// nodeUsage returns one node's usage and history, which are empty if it has none.
func (c *cluster) nodeUsage(ctx context.Context, p *page, name string) v1alpha1.NodeStats {
	query := p.Window().query(name)
	query.Set(v1alpha1.ParamDetails, "true")
	if items := listMetrics[v1alpha1.NodeUsage](ctx, c, p, "", v1alpha1.NodeUsages, query); len(items) > 0 {
		return items[0].NodeStats
	}
	return v1alpha1.NodeStats{}
}

// nodeUsages returns the usage of all nodes, without history.
func (c *cluster) nodeUsages(ctx context.Context, p *page) []v1alpha1.NodeUsage {
	return listMetrics[v1alpha1.NodeUsage](ctx, c, p, "", v1alpha1.NodeUsages, url.Values{v1alpha1.ParamDetails: {"true"}})
}

// diskUsage converts the metrics server's stats of a node's filesystem to the input of the problem rules.
// fs may be nil.
func diskUsage(node string, fs *v1alpha1.Filesystem) rules.NodeUsage {
	u := rules.NodeUsage{Summary: &statsapi.Summary{Node: statsapi.NodeStats{NodeName: node}}}
	if fs != nil {
		u.Growth = fs.Growth
		u.Summary.Node.Fs = &statsapi.FsStats{
			UsedBytes: new(uint64(fs.UsedBytes)), AvailableBytes: new(uint64(fs.AvailableBytes)), CapacityBytes: new(uint64(fs.CapacityBytes)),
		}
	}
	return u
}

// kubeletUsage is diskUsage with the Summary and the eviction thresholds of the node's kubelet, as
// far as they can be read.
func (c *cluster) kubeletUsage(ctx context.Context, p *page, node string, fs *v1alpha1.Filesystem) rules.NodeUsage {
	const what = "eviction thresholds (nodes/proxy)"
	u := diskUsage(node, fs)
	configz, err := get[struct {
		Config kubeletv1beta1.KubeletConfiguration `json:"kubeletconfig"`
	}](ctx, c, configMaxAge, nil, "/api/v1/nodes", node, "proxy/configz")
	u.Hard = configz.Config.EvictionHard
	u.Soft = configz.Config.EvictionSoft
	if err != nil {
		p.note(what, err)
		return u
	}
	summary, err := get[*statsapi.Summary](ctx, c, usageMaxAge, nil, "/api/v1/nodes", node, "proxy/stats/summary")
	p.note(what, err)
	if summary != nil && summary.Node.Fs != nil {
		u.Summary = summary
	}
	return u
}

// kubeletVolumes returns the volumes of one node as its kubelet reports them. Unlike the metrics server,
// the kubelet also reports ephemeral volumes, and how each volume was measured.
func (c *cluster) kubeletVolumes(ctx context.Context, p *page, node string) []top.Volume {
	volumes, err := apicache.Get(ctx, &c.poller, apicache.Request[[]top.Volume]{
		Key: "volumes/" + node, MaxAge: usageMaxAge, Timeout: requestTimeout,
		Fetch: func(ctx context.Context) ([]top.Volume, error) {
			report, err := top.New(c.client.CoreV1()).Report(ctx, top.Scope{Node: node, Namespace: c.namespace, Volumes: true})
			if err != nil {
				return nil, err
			}
			return report.Volumes, errors.Join(report.Failed...)
		},
	})
	p.note("ephemeral volumes and methods of measurement (nodes/proxy)", err)
	return volumes
}
