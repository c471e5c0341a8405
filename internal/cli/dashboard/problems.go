package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/cli/dashboard/apicache"
	"github.com/holdfast-dev/holdfast/internal/cli/podlogs"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// problems is allProblems without the silenced problems.
func (c *cluster) problems(ctx context.Context, p *page, objects *workloads.Objects) (current []health.Problem, past []control.PastProblem) {
	all, past := c.allProblems(ctx, p, objects)
	current, _ = health.SplitSilenced(all)
	return current, past
}

// allProblems returns the current problems, errors first, and the problems that have ended. A standalone
// node has its own list. For a cluster, or a user who may not read that list, the same rules are
// applied to what the dashboard can read. Silenced problems are included, because they still decide a
// workload's state.
func (c *cluster) allProblems(ctx context.Context, p *page, objects *workloads.Objects) (current []health.Problem, past []control.PastProblem) {
	status := c.standaloneStatus(ctx, p)
	if status == nil {
		return rules.Evaluate(c.rulesInput(ctx, p, objects)), nil
	}
	isHidden := func(o health.Object) bool {
		return c.namespace != "" && o.Namespace != "" && o.Namespace != c.namespace
	}
	silencedErrors, silencedWarnings := health.Split(status.Silenced)
	current = slices.Concat(status.Problems, silencedErrors, status.Warnings, silencedWarnings)
	current = slices.DeleteFunc(current, func(q health.Problem) bool { return isHidden(q.Object) })
	past = slices.DeleteFunc(slices.Clone(status.Past), func(q control.PastProblem) bool { return isHidden(q.Object) })
	return current, past
}

func (c *cluster) rulesInput(ctx context.Context, p *page, objects *workloads.Objects) rules.Input {
	// Ingresses are not evaluated, because in a cluster an ingress controller need not have an IngressClass.
	evaluated := *objects
	evaluated.Ingresses = nil
	in := rules.Input{
		Now:               p.now,
		Objects:           &evaluated,
		Nodes:             list(p, "nodes", c.nodes),
		PersistentVolumes: list(p, "PersistentVolumes", c.volumes),
		Volumes:           listMetrics[v1alpha1.VolumeMetrics](ctx, c, p, c.namespace, v1alpha1.Volumes, nil),
	}
	if len(in.Nodes) == 0 {
		return in
	}
	in.Scrapes = listMetrics[v1alpha1.NodeScrape](ctx, c, p, "", v1alpha1.NodeScrapes, nil)
	for _, u := range c.nodeUsages(ctx, p) {
		if len(in.Nodes) == 1 { // Querying every kubelet of a larger cluster would take too long.
			in.Usage = append(in.Usage, c.kubeletUsage(ctx, p, u.Name, u.Filesystem))
		} else {
			in.Usage = append(in.Usage, diskUsage(u.Name, u.Filesystem))
		}
	}
	return in
}

// withLogs returns the problems with the end of each crash's log, as far as the user may read it.
func (c *cluster) withLogs(ctx context.Context, problems []health.Problem) []health.Problem {
	problems = slices.Clone(problems)
	for i, p := range problems {
		if p.Log.Container == "" {
			continue
		}
		problems[i].Log.Tail, _ = apicache.Get(ctx, &c.poller, apicache.Request[string]{
			Key: fmt.Sprint("log/", p.Object.Namespace, "/", p.Pod, "/", p.Log), MaxAge: usageMaxAge, Timeout: logTimeout,
			Fetch: func(ctx context.Context) (string, error) {
				tail := workloads.LogTail(ctx, c.client.CoreV1(), p)
				if tail == "" && c.journalDir != "" {
					tail = podlogs.RetainedTail(ctx, c.journalDir, p)
				}
				lines := strings.Split(tail, "\n")
				for i := range lines {
					lines[i] = cli.LogText(lines[i], "\t")
				}
				return strings.Join(lines, "\n"), nil
			},
		})
	}
	return problems
}

// problemsAbout returns the problems of some objects.
func problemsAbout(problems []health.Problem, objects ...health.Object) []health.Problem {
	return slices.DeleteFunc(slices.Clone(problems), func(p health.Problem) bool { return !slices.Contains(objects, p.Object) })
}

func pastProblemsAbout(past []control.PastProblem, objects ...health.Object) []control.PastProblem {
	return slices.DeleteFunc(slices.Clone(past), func(p control.PastProblem) bool { return !slices.Contains(objects, p.Object) })
}

// problemsOfPod returns the problems of a pod's workload that concern the pod. A problem names only one of
// the pods that have it. An unhealthy pod therefore gets every problem that names any pod.
func problemsOfPod(ofWorkload []health.Problem, pod *v1.Pod) []health.Problem {
	unhealthy := podState(pod).Level.severity() > neutral.severity()
	return slices.DeleteFunc(slices.Clone(ofWorkload), func(p health.Problem) bool {
		isNamed := p.Pod == pod.Name || p.Object.Kind == "Pod"
		isShared := p.Pod != "" && unhealthy
		return !isNamed && !isShared
	})
}

// shortages are the problems that the usage of a resource can explain. The mark of any other problem, such as a
// failed edit, would look like a shortage too.
var shortages = []health.Code{
	health.OutOfMemory, health.MemoryNearLimit, health.PodEvicted, health.ResourcePressure, health.NodeUnhealthy,
	health.NodeDiskFilling, health.StoreDiskFull, health.VolumeFull, health.VolumeFillsDisk, health.VolumeOverSize,
}

// shortageMarks returns the moments at which shortages became errors, as marks for a chart.
func shortageMarks(current []health.Problem, past []control.PastProblem) []moment {
	all := slices.Clone(current)
	for _, p := range past {
		all = append(all, p.Problem)
	}
	var moments []moment
	for _, p := range all {
		if p.IsError() && slices.Contains(shortages, p.Code) {
			moments = append(moments, moment{Time: p.Since, State: state{bad, p.Summary()}})
		}
	}
	return moments
}

func problemLevel(p health.Problem) level {
	if p.IsError() {
		return bad
	}
	return warning
}

// problemSubject names where a problem is.
func problemSubject(p health.Problem) string {
	if isAboutHost(p) {
		return p.Object.String() + " " + p.Field
	}
	if p.File == "" || p.Object.Kind == "" {
		return p.Place() + p.Object.String()
	}
	return p.Place() + ", " + p.Object.String()
}

// isAboutHost reports whether only its field, such as a path, tells a problem from the host's other problems.
func isAboutHost(p health.Problem) bool { return p.Object.Kind == "Host" && p.Field != "" }

// problemURL returns the page that says more about a problem, or "".
func problemURL(p health.Problem) string {
	switch o := p.Object; {
	// Only the problems of manifests have a Reason.
	case p.Reason != "", o == health.Object{Kind: "Repository"}:
		return "sources"
	case o.Kind == "Node":
		return ".?node=" + url.QueryEscape(o.Name)
	case o.Kind == "PersistentVolume", o.Kind == "StorageClass":
		return "storage"
	case o.Namespace == "":
		return ""
	case o.Kind == "PersistentVolumeClaim":
		return claimURL(o.Namespace, o.Name)
	case o.Kind == "Pod":
		return podURL(o.Namespace, o.Name)
	case isWorkload(o.Kind):
		return workloadURL(o.Kind, o.Namespace, o.Name)
	case p.Pod != "":
		return podURL(o.Namespace, p.Pod)
	default:
		return ""
	}
}
