package dashboard

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A workloadDetail is the data of a workload's page.
type workloadDetail struct {
	workloadRow
	Created         time.Time
	Source, Rollout string
	Containers      []v1.Container
	Schedule        *schedule
	Autoscalers     []autoscalerRow

	Problems []health.Problem
	Past     table[control.PastProblem]
	Charts   []graph
	Activity []graph
	Pods     podTable
	Services []serviceRow
	Hosts    []link
	Claims   []claimRow
	Events   table[moment]
	Log      logPanel
}

// A schedule describes when a CronJob runs.
type schedule struct {
	Text, Zone                 string
	LastRun, LastSuccess, Next time.Time
}

type autoscalerRow struct {
	Name string
	// These are numbers of replicas. Now is the current number, and Wants is the desired number.
	Min, Max, Now, Wants int32
	Metrics              []string
}

// A link is text that may have a URL.
type link struct{ Text, URL string }

type claimRow struct {
	health.Object
	Usage *volumeRow // nil if it is not measured
}

func isWorkload(kind string) bool {
	return slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"}, kind)
}

// isWorkloadAt reports whether a request's path names a workload.
func isWorkloadAt(w health.Object, pathValue func(string) string) bool {
	return strings.EqualFold(w.Kind, pathValue("kind")) && w.Namespace == pathValue("namespace") && w.Name == pathValue("name")
}

// findWorkload returns the workload that a request's path names, and its pods.
func findWorkload(objects *workloads.Objects, pathValue func(string) string) (w workloads.Workload, pods []*v1.Pod, found bool) {
	all := objects.Workloads()
	i := slices.IndexFunc(all, func(w workloads.Workload) bool { return isWorkloadAt(w.Object, pathValue) })
	if i < 0 {
		return w, nil, false
	}
	w = all[i]

	owners := objects.Owners()
	for _, pod := range objects.Pods {
		if owners.OfPod(pod) == w.Object {
			pods = append(pods, pod)
		}
	}
	return w, pods, true
}

// workloadDetail returns nil if there is no such workload.
func (c *cluster) workloadDetail(ctx context.Context, p *page) any {
	p.Title = p.request.PathValue("name")
	objects := c.workloadObjects(p)
	w, pods, found := findWorkload(objects, p.request.PathValue)
	if !found {
		return nil
	}

	sortDescending(pods, func(pod *v1.Pod) int64 { return pod.CreationTimestamp.Unix() })
	r := c.report(ctx, p, objects)
	// The report may not have a new workload yet.
	reported := control.Workload{Kind: w.Object.Kind, Namespace: w.Object.Namespace, Name: w.Object.Name, Ready: w.Ready, Desired: w.Desired}
	if i := slices.IndexFunc(r.Workloads, func(row control.Workload) bool { return row.Object() == w.Object }); i >= 0 {
		reported = r.Workloads[i]
	}
	d := workloadDetail{
		workloadRow: newWorkloadRow(reported),
		Created:     w.Meta.CreationTimestamp.Time,
		Source:      manifestPlaces(r, objects)[w.Object],
		Rollout:     rollout(w),
		Schedule:    scheduleOf(objects.CronJobs, w.Object),
		Pods:        c.podTable(ctx, p, paginate(p, "page", pods, shortPage), objects, objects.Owners()),
		Claims:      c.claimsOf(ctx, p, pods),
		Events:      paginate(p, "events", c.workloadEvents(ctx, p, objects, w, pods), shortPage),
		Log:         logPanel{Title: "all pods", Stream: workloadURL(w.Object.Kind, w.Object.Namespace, w.Object.Name) + "/log?", Search: p.Param("search")},
	}
	if w.Template != nil {
		d.Containers = slices.Concat(w.Template.Spec.InitContainers, w.Template.Spec.Containers)
	}

	related := d.addRelated(objects, w, r)
	apps := filter(r.Applications, func(a control.Application) bool { return slices.Contains(a.Workloads, w.Object) })
	problems := problemsAbout(r, related...)
	for _, app := range filter(apps, appstatus.ChangeFailed) {
		// The workload may be ready although it does not run what its files say.
		if d.Status.Level != bad {
			d.Status = state{bad, app.State}
		}
		isOfChange := func(q health.Problem) bool { return q.File != "" || q.Object == control.ApplicationObject(app.Name) }
		problems = health.Merge(problems, filter(appstatus.Of(r, app).Problems, isOfChange))
	}
	d.Problems = c.withLogs(ctx, problems)
	d.Past = paginate(p, "past", control.Timeline(pastProblemsAbout(r, related...), apps, p.now), shortPage)
	marks := shortageMarks(r, func(q health.Problem) bool { return slices.Contains(related, q.Object) })
	d.Charts, d.Activity = c.workloadCharts(ctx, p, w.Object, marks)
	return d
}

// addRelated adds the workload's autoscalers, Services and Ingress hosts. It returns all objects
// whose problems the page shows.
func (d *workloadDetail) addRelated(objects *workloads.Objects, w workloads.Workload, r *control.Report) []health.Object {
	related := []health.Object{w.Object}
	for _, claim := range d.Claims {
		related = append(related, claim.Object)
	}
	for _, a := range objects.Autoscalers {
		if workloads.TargetOf(a) == w.Object {
			d.Autoscalers = append(d.Autoscalers, newAutoscalerRow(a))
			related = append(related, workloads.Ref("HorizontalPodAutoscaler", a))
		}
	}

	services := filter(objects.Services, func(s *v1.Service) bool { return workloads.Selects(s, w.Object.Namespace, w.PodLabels()) })
	for _, s := range services {
		related = append(related, workloads.Ref("Service", s))
	}
	d.Services = serviceRows(filter(r.Services, func(s control.Service) bool {
		return slices.Contains(related, health.Object{Kind: "Service", Namespace: s.Namespace, Name: s.Name})
	}), objects)

	for _, ingress := range objects.Ingresses {
		if hosts := ingressLinks(ingress, services); len(hosts) > 0 {
			d.Hosts = append(d.Hosts, hosts...)
			related = append(related, workloads.Ref("Ingress", ingress))
		}
	}
	return related
}

// rollout describes the progress of a workload's last change, if its kind has one.
func rollout(w workloads.Workload) string {
	if !slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet"}, w.Object.Kind) {
		return ""
	}
	text := fmt.Sprintf("%d of %d updated", w.Updated, w.Desired)
	switch {
	case w.Overdue != "":
		text += ", past its deadline"
	case w.Updating:
		text += ", older pods remain"
	}
	return text
}

// scheduleOf returns nil unless the workload is a CronJob.
func scheduleOf(all []*batchv1.CronJob, workload health.Object) *schedule {
	for _, c := range all {
		if workloads.Ref("CronJob", c) != workload {
			continue
		}
		s := &schedule{Text: c.Spec.Schedule, Zone: ptr.Deref(c.Spec.TimeZone, ""), Next: workloads.NextRun(c)}
		if t := c.Status.LastScheduleTime; t != nil {
			s.LastRun = t.Time
		}
		if t := c.Status.LastSuccessfulTime; t != nil {
			s.LastSuccess = t.Time
		}
		return s
	}
	return nil
}

func newAutoscalerRow(a *autoscalingv2.HorizontalPodAutoscaler) autoscalerRow {
	row := autoscalerRow{
		Name: a.Name, Min: ptr.Deref(a.Spec.MinReplicas, 1), Max: a.Spec.MaxReplicas, Now: a.Status.CurrentReplicas, Wants: a.Status.DesiredReplicas,
	}
	for i, m := range a.Spec.Metrics {
		if m.Resource == nil {
			row.Metrics = append(row.Metrics, string(m.Type)+" metric")
			continue
		}
		var current autoscalingv2.MetricValueStatus
		if i < len(a.Status.CurrentMetrics) && a.Status.CurrentMetrics[i].Resource != nil {
			current = a.Status.CurrentMetrics[i].Resource.Current
		}
		now := "unknown"
		target := m.Resource.Target
		switch {
		case target.AverageUtilization != nil:
			if current.AverageUtilization != nil {
				now = fmt.Sprint(*current.AverageUtilization, "%")
			}
			row.Metrics = append(row.Metrics, fmt.Sprintf("%s %s, target %d%%", m.Resource.Name, now, *target.AverageUtilization))
		case target.AverageValue != nil:
			if current.AverageValue != nil {
				// The quantity is copied, because String writes to its receiver and the cached object is shared.
				now = new(current.AverageValue.DeepCopy()).String()
			}
			row.Metrics = append(row.Metrics, fmt.Sprintf("%s %s, target %s", m.Resource.Name, now, new(target.AverageValue.DeepCopy())))
		}
	}
	return row
}

// ingressLinks returns the addresses at which an Ingress leads to one of the Services.
func ingressLinks(ingress *networkingv1.Ingress, services []*v1.Service) []link {
	leadsToServices := func(b *networkingv1.IngressBackend) bool {
		return b != nil && b.Service != nil && slices.ContainsFunc(services, func(s *v1.Service) bool {
			return s.Namespace == ingress.Namespace && s.Name == b.Service.Name
		})
	}
	var links []link
	add := func(host, path string) {
		if addresses := ingress.Status.LoadBalancer.Ingress; host == "" && len(addresses) > 0 {
			host = addresses[0].Hostname + addresses[0].IP // Only one of the two is set.
		}
		scheme := "http://"
		if slices.ContainsFunc(ingress.Spec.TLS, func(t networkingv1.IngressTLS) bool { return slices.Contains(t.Hosts, host) }) {
			scheme = "https://"
		}
		l := link{Text: "any host" + path}
		if host != "" {
			l.Text = host + strings.TrimSuffix(path, "/")
		}
		isReachableHost := host != "" && !strings.ContainsAny(host, "*:")
		isPlainPath := path == "" || path[0] == '/'
		if isReachableHost && isPlainPath {
			l.URL = scheme + host + path
		}
		links = append(links, l)
	}
	if leadsToServices(ingress.Spec.DefaultBackend) {
		add("", "")
	}

	for _, rule := range ingress.Spec.Rules {
		for _, path := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			if leadsToServices(&path.Backend) {
				add(rule.Host, path.Path)
			}
		}
	}
	return links
}

// claimsOf returns the claims of pods, with their usage.
func (c *cluster) claimsOf(ctx context.Context, p *page, pods []*v1.Pod) []claimRow {
	var rows []claimRow
	for _, pod := range pods {
		for _, claim := range workloads.ClaimsOf(pod) {
			if !slices.ContainsFunc(rows, func(r claimRow) bool { return r.Object == claim }) {
				rows = append(rows, claimRow{Object: claim})
			}
		}
	}
	if len(rows) == 0 {
		return nil
	}
	measured := claimRows(listMetrics[v1alpha1.VolumeMetrics](ctx, c, p, c.namespace, v1alpha1.Volumes, nil))
	for i, row := range rows {
		if j := slices.IndexFunc(measured, func(v volumeRow) bool { return v.Namespace == row.Namespace && v.Name == row.Name }); j >= 0 {
			rows[i].Usage = &measured[j]
		}
	}
	return rows
}

// workloadEvents returns a workload's own events, and the warnings of what it controls.
func (c *cluster) workloadEvents(ctx context.Context, p *page, objects *workloads.Objects, w workloads.Workload, pods []*v1.Pod) []moment {
	events := slices.DeleteFunc(slices.Clone(c.events(ctx, p, w.Object.Kind, w.Object.Namespace, w.Object.Name)), func(e v1.Event) bool {
		return e.InvolvedObject.UID != w.Meta.UID
	})
	owners := objects.Owners()
	for _, e := range objects.Warnings {
		involved := objectref.Involved(e)
		isOfDependent := involved != objectref.Of(w.Meta) && owners[involved] == w.Object
		isOfPod := slices.ContainsFunc(pods, func(pod *v1.Pod) bool { return objectref.Of(pod) == involved })
		if isOfDependent || isOfPod {
			events = append(events, *e)
		}
	}
	return eventMoments(events)
}

func (c *cluster) workloadCharts(ctx context.Context, p *page, w health.Object, marks []moment) (usage, activity []graph) {
	var totals v1alpha1.Totals
	name := v1alpha1.Workload{Kind: w.Kind, Name: w.Name}.ResourceName()
	if items := listMetrics[v1alpha1.WorkloadUsage](ctx, c, p, w.Namespace, v1alpha1.WorkloadUsages, p.Window().query(name)); len(items) > 0 {
		totals = items[0].Totals
	}
	cpu, memory := usagePlots(totals.Usage, totals.History, totals.Absent)
	cpu.rules, memory.rules = resourceRules(totals.Requests, totals.Limits)
	usage = []graph{cpu.chart(p.Window(), marks), memory.chart(p.Window(), marks)}
	return usage, activityCharts(totals.Activity, totals.History, p.Window(), marks)
}
