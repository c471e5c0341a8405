package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/cli/dashboard/apicache"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// How long responses are cached, by how fast their content changes.
const (
	liveMaxAge   = time.Second
	usageMaxAge  = 10 * time.Second
	configMaxAge = time.Minute
)

const (
	requestTimeout = 10 * time.Second
	// logTimeout is short, because a page may read several logs and is useful without them.
	logTimeout = time.Second
)

// A cluster is the cached state of the API. Secrets and ConfigMaps are never read.
type cluster struct {
	client    kubernetes.Interface
	host      string
	namespace string // "" for all
	poller    apicache.Poller
	// watches lists all the Watch fields below, so that the Server can run them.
	watches []runner

	nodes          *apicache.Watch[*v1.Node]
	pods           *apicache.Watch[*v1.Pod]
	volumes        *apicache.Watch[*v1.PersistentVolume]
	claims         *apicache.Watch[*v1.PersistentVolumeClaim]
	services       *apicache.Watch[*v1.Service]
	endpointSlices *apicache.Watch[*discoveryv1.EndpointSlice]
	warnings       *apicache.Watch[*v1.Event]
	deployments    *apicache.Watch[*appsv1.Deployment]
	replicaSets    *apicache.Watch[*appsv1.ReplicaSet]
	statefulSets   *apicache.Watch[*appsv1.StatefulSet]
	daemonSets     *apicache.Watch[*appsv1.DaemonSet]
	controllers    *apicache.Watch[*v1.ReplicationController]
	jobs           *apicache.Watch[*batchv1.Job]
	cronJobs       *apicache.Watch[*batchv1.CronJob]
	autoscalers    *apicache.Watch[*autoscalingv2.HorizontalPodAutoscaler]
	ingresses      *apicache.Watch[*networkingv1.Ingress]
}

// A runner is an [apicache.Watch] of any type.
type runner interface {
	Run(context.Context)
	Tried() <-chan struct{}
}

func newCluster(cfg Config) (*cluster, error) {
	config := rest.CopyConfig(cfg.API)
	config.QPS = -1 // the Poller bounds the requests
	config.AcceptContentTypes = runtime.ContentTypeProtobuf + "," + runtime.ContentTypeJSON
	config.WarningHandlerWithContext = rest.NoWarnings{}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, fmt.Errorf("create the API client: %w", err)
	}

	c := &cluster{client: client, host: config.Host, namespace: cfg.Namespace}
	core := client.CoreV1().RESTClient()
	apps := client.AppsV1().RESTClient()
	all := func(group rest.Interface, resource string) *cache.ListWatch {
		return cache.NewListWatchFromClient(group, resource, c.namespace, fields.Everything())
	}
	c.nodes = addWatch(c, cache.NewListWatchFromClient(core, "nodes", "", fields.Everything()), func(n *v1.Node) { n.Status.Images = nil })
	c.volumes = addWatch[*v1.PersistentVolume](c, cache.NewListWatchFromClient(core, "persistentvolumes", "", fields.Everything()), nil)
	c.pods = addWatch(c, all(core, "pods"), trimPod)
	c.claims = addWatch[*v1.PersistentVolumeClaim](c, all(core, "persistentvolumeclaims"), nil)
	c.services = addWatch[*v1.Service](c, all(core, "services"), nil)
	c.endpointSlices = addWatch[*discoveryv1.EndpointSlice](c, all(client.DiscoveryV1().RESTClient(), "endpointslices"), nil)
	c.warnings = addWatch[*v1.Event](c, cache.NewListWatchFromClient(core, "events", c.namespace, fields.OneTermEqualSelector("type", v1.EventTypeWarning)), nil)
	c.controllers = addWatch(c, all(core, "replicationcontrollers"), func(o *v1.ReplicationController) { trimWorkload(&o.ObjectMeta, o.Spec.Template) })
	c.deployments = addWatch(c, all(apps, "deployments"), func(o *appsv1.Deployment) { trimWorkload(&o.ObjectMeta, &o.Spec.Template) })
	c.replicaSets = addWatch(c, all(apps, "replicasets"), func(o *appsv1.ReplicaSet) { trimWorkload(&o.ObjectMeta, &o.Spec.Template) })
	c.statefulSets = addWatch(c, all(apps, "statefulsets"), func(o *appsv1.StatefulSet) { trimWorkload(&o.ObjectMeta, &o.Spec.Template) })
	c.daemonSets = addWatch(c, all(apps, "daemonsets"), func(o *appsv1.DaemonSet) { trimWorkload(&o.ObjectMeta, &o.Spec.Template) })
	c.jobs = addWatch(c, all(client.BatchV1().RESTClient(), "jobs"), func(o *batchv1.Job) { trimWorkload(&o.ObjectMeta, &o.Spec.Template) })
	c.cronJobs = addWatch(c, all(client.BatchV1().RESTClient(), "cronjobs"), func(o *batchv1.CronJob) { trimWorkload(&o.ObjectMeta, &o.Spec.JobTemplate.Spec.Template) })
	c.autoscalers = addWatch[*autoscalingv2.HorizontalPodAutoscaler](c, all(client.AutoscalingV2().RESTClient(), "horizontalpodautoscalers"), nil)
	c.ingresses = addWatch(c, all(client.NetworkingV1().RESTClient(), "ingresses"), func(o *networkingv1.Ingress) { o.Annotations = nil })
	return c, nil
}

// addWatch creates a Watch and adds it to c.watches.
func addWatch[T apicache.Object](c *cluster, source *cache.ListWatch, trim func(T)) *apicache.Watch[T] {
	w := apicache.NewWatch(source, trim)
	c.watches = append(c.watches, w)
	return w
}

// trimPod retains only what the views and the problem rules (package rules) need. In particular it drops
// commands and environment variables, which often contain passwords.
func trimPod(pod *v1.Pod) {
	retainAnnotations(&pod.ObjectMeta, staticpod.SourceAnnotation, staticpod.MirrorAnnotation, health.SilenceAnnotation)
	trimPodSpec(&pod.Spec)
}

// trimWorkload is like trimPod. template may be nil.
func trimWorkload(meta *metav1.ObjectMeta, template *v1.PodTemplateSpec) {
	retainAnnotations(meta, health.SilenceAnnotation)
	if template != nil {
		template.Annotations = nil
		trimPodSpec(&template.Spec)
	}
}

// retainAnnotations deletes all other annotations, which may contain a copy of the whole manifest.
func retainAnnotations(meta *metav1.ObjectMeta, keys ...string) {
	maps.DeleteFunc(meta.Annotations, func(key, _ string) bool { return !slices.Contains(keys, key) })
}

func trimPodSpec(spec *v1.PodSpec) {
	for _, containers := range [][]v1.Container{spec.InitContainers, spec.Containers} {
		for i, c := range containers {
			containers[i] = v1.Container{Name: c.Name, Image: c.Image, RestartPolicy: c.RestartPolicy, Resources: v1.ResourceRequirements{Limits: c.Resources.Limits}}
			if c.ReadinessProbe != nil {
				containers[i].ReadinessProbe = &v1.Probe{} // The rules need only to know that there is a probe.
			}
			if probe := c.StartupProbe; probe != nil {
				probe.ProbeHandler = v1.ProbeHandler{} // The rules need only the probe's timing.
				containers[i].StartupProbe = probe
			}
		}
	}
	volumes := slices.DeleteFunc(spec.Volumes, func(v v1.Volume) bool {
		return v.PersistentVolumeClaim == nil && v.Ephemeral == nil && v.EmptyDir == nil
	})
	*spec = v1.PodSpec{
		NodeName: spec.NodeName, SchedulerName: spec.SchedulerName, RestartPolicy: spec.RestartPolicy, Resources: spec.Resources,
		InitContainers: spec.InitContainers, Containers: spec.Containers, Volumes: append([]v1.Volume(nil), volumes...),
	}
}

// list returns the objects of a watched resource. If they may be incomplete, it adds a notice to the page.
func list[T apicache.Object](p *page, what string, w *apicache.Watch[T]) []T {
	items, err := w.List()
	p.note(what, err)
	return items
}

// listVolumes returns the PersistentVolumes, without those of other namespaces' claims.
func (c *cluster) listVolumes(p *page) []*v1.PersistentVolume {
	return filter(list(p, "PersistentVolumes", c.volumes), func(pv *v1.PersistentVolume) bool {
		return c.namespace == "" || pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.Namespace == c.namespace
	})
}

// name identifies the cluster in the page's header: by its node, if it has only one.
func (c *cluster) name() string {
	name := c.host
	if nodes, _ := c.nodes.List(); len(nodes) == 1 {
		name = nodes[0].Name
	} else if u, err := url.Parse(c.host); err == nil && u.Host != "" {
		name = u.Host
	}
	if c.namespace != "" {
		name += ", namespace " + c.namespace
	}
	return name
}

// refreshPeriod returns how often an open page is rendered again. The period grows with the cluster, as the
// cost of a page does. It is 8 s at 30,000 pods.
func (c *cluster) refreshPeriod() time.Duration {
	return min(2*time.Second+time.Duration(c.pods.Len())*time.Second/5000, 15*time.Second)
}

// workloadObjects returns the objects from which workloads and Services are summarized.
func (c *cluster) workloadObjects(p *page) *workloads.Objects {
	return &workloads.Objects{
		Deployments:            list(p, "workloads", c.deployments),
		StatefulSets:           list(p, "workloads", c.statefulSets),
		DaemonSets:             list(p, "workloads", c.daemonSets),
		ReplicaSets:            list(p, "workloads", c.replicaSets),
		ReplicationControllers: list(p, "workloads", c.controllers),
		Jobs:                   list(p, "workloads", c.jobs),
		CronJobs:               list(p, "workloads", c.cronJobs),
		Autoscalers:            list(p, "autoscalers", c.autoscalers),
		Pods:                   list(p, "pods", c.pods),
		Claims:                 list(p, "claims", c.claims),
		Warnings:               list(p, "events", c.warnings),
		Services:               list(p, "Services", c.services),
		EndpointSlices:         list(p, "Services", c.endpointSlices),
		Ingresses:              list(p, "Ingresses", c.ingresses),
	}
}

// get returns the decoded JSON at a path of the API, from the cache if that is newer than maxAge.
func get[T any](ctx context.Context, c *cluster, maxAge time.Duration, query url.Values, elements ...string) (T, error) {
	target := path.Join(elements...)
	return apicache.Get(ctx, &c.poller, apicache.Request[T]{
		Key: target + "?" + query.Encode(), MaxAge: maxAge, Timeout: requestTimeout,
		Fetch: func(ctx context.Context) (value T, err error) {
			request := c.client.CoreV1().RESTClient().Get().AbsPath(target).SetHeader("Accept", runtime.ContentTypeJSON).MaxRetries(0)
			for name := range query {
				request.Param(name, query.Get(name))
			}
			result := request.Do(ctx)
			if err := result.Error(); err != nil {
				return value, err
			}
			data, _ := result.Raw()
			err = json.Unmarshal(data, &value)
			return value, err
		},
	})
}

// lastContact returns when the API last responded, and an error if it does not respond now. It sends
// its own request, because a watch would not notice a server that hangs.
func (c *cluster) lastContact(ctx context.Context) (time.Time, error) {
	return apicache.Get(ctx, &c.poller, apicache.Request[time.Time]{
		Key: "contact", MaxAge: liveMaxAge, Timeout: requestTimeout,
		Fetch: func(ctx context.Context) (time.Time, error) {
			err := c.client.CoreV1().RESTClient().Get().AbsPath("/version").MaxRetries(0).Do(ctx).Error()
			if apierrors.IsForbidden(err) {
				err = nil // A rejection also shows that the API responds.
			}
			return time.Now(), err
		},
	})
}

// events returns the events of one kind of object, and of one object if name is set.
func (c *cluster) events(ctx context.Context, p *page, kind, namespace, name string) []v1.Event {
	selector := fields.Set{"involvedObject.kind": kind}
	if name != "" {
		selector["involvedObject.name"] = name
	}
	events, err := apicache.Get(ctx, &c.poller, apicache.Request[*v1.EventList]{
		Key: path.Join("events", kind, namespace, name), MaxAge: liveMaxAge, Timeout: requestTimeout,
		Fetch: func(ctx context.Context) (*v1.EventList, error) {
			return c.client.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: selector.AsSelector().String()})
		},
	})
	p.note("events", err)
	if events == nil {
		return nil
	}
	return events.Items
}
