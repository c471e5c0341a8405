package standalone

import (
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	kubeletstats "github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/stats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
	"github.com/holdfast-dev/holdfast/internal/standalone/upgrade"
)

const (
	// evaluationTimeout bounds the API's share of a report, so that a hung API leaves the rest readable.
	evaluationTimeout = 3 * time.Second
	// firstReportTimeout bounds the wait for the applications after a start.
	firstReportTimeout = 3 * time.Second
	// refreshTimeout bounds the wait for the current state of failed applications.
	refreshTimeout = time.Second
	// logTimeout and maxLogs bound the reading of crashed containers' logs for a report.
	logTimeout = 2 * time.Second
	maxLogs    = 20

	// historyDir, in the root directory, contains past usage and problems. It may be deleted.
	historyDir = "history"
)

// newMonitor creates the component that tracks the node's problems over time.
func (n *node) newMonitor() (*monitor.Monitor, error) {
	m := monitor.New(monitor.Config{
		Evaluate: func(ctx context.Context) []health.Problem {
			n.awaitApplications(ctx)
			_, problems := n.evaluate(ctx, n.report(ctx))
			return problems
		},
		Ready: n.ready,
		File:  n.in.Path(historyDir, "problems.json"),
		Log:   n.logger("monitor"),
	})
	return m, n.metrics.Register(m)
}

// awaitApplications gives a node that has just become ready some time to evaluate its applications. Readiness
// does not wait for that, so that no application can fail the start of a node.
func (n *node) awaitApplications(ctx context.Context) {
	if !n.isReady() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, firstReportTimeout)
	defer cancel()
	n.sources.apps.AwaitFirstReport(ctx)
}

// incompleteStatus returns the warning that a report may omit problems.
func incompleteStatus(node, message string, hint shellword.Remedy) health.Problem {
	return health.Problem{Code: health.StatusIncomplete, Severity: health.Warning, Object: health.Node(node), Message: message, Hint: hint}
}

// evaluate returns the API's objects and all problems of the node. Package rules derives the problems
// from those that r reports, from the API's objects and from the node's usage. If the API is unavailable,
// the rules still see the kubelet's pods.
func (n *node) evaluate(ctx context.Context, r control.Report) (*workloads.Objects, []health.Problem) {
	// An idle node first has to read its usage. The timeout starts only afterwards, so that the API gets
	// all of it: a problem that an evaluation misses counts as ended.
	release := n.metricsAPI.Hold(ctx)
	defer release()
	usage := n.kubelet.Stats(ctx)

	ctx, cancel := context.WithTimeout(ctx, evaluationTimeout)
	defer cancel()
	in := rules.Input{
		Now:      time.Now(),
		Objects:  &workloads.Objects{},
		Reported: slices.Concat(r.Problems, r.Warnings, n.hostWarnings(), n.changeProblems(ctx), n.metricsAPI.Problems()),
		Ongoing:  n.monitor.Ongoing(),
		Started:  r.Started,
		Kubectl:  shellword.Command("holdfast kubectl"),
		Silences: n.cfg.Silences,
	}
	var growth *v1alpha1.Growth
	if r.Ready {
		if err := n.addObjects(ctx, &in); err != nil {
			// This is also why the applications may be missing.
			in.Reported = slices.DeleteFunc(in.Reported, func(p health.Problem) bool { return p.Code == health.StatusIncomplete })
			in.Reported = append(in.Reported, incompleteStatus(n.cfg.NodeName, "cannot check the workloads: "+err.Error(),
				"check the host's load and disk, and whether a workload has thousands of pods; the node's log may say more"))
		} else {
			in.Applications = r.Applications
			in.Stopped = stoppedObjects(r.Applications)
			in.DeclaredJobs = declaredJobs(r.Sources)
			in.Disks = n.storage.provisioner.Entries()
			in.Volumes, growth = n.storageMetrics(ctx, len(in.Claims) > 0)
			in.Reported = append(in.Reported, n.backupProblems(ctx, in)...)
		}
	}
	in.Downloads = r.Downloads
	in.Pods = append(in.Pods, withCurrentStatus(n.kubelet.Pods(), n.kubelet.IsTerminating)...)
	in.Exits = n.kubelet.Exits() // after the pods, so that it has each failure that their statuses show
	// The rules name the first of a workload's pods, which should be the same pod in every evaluation.
	slices.SortFunc(in.Pods, func(a, b *v1.Pod) int { return strings.Compare(a.Name, b.Name) })
	n.addUsage(&in, usage, growth)
	if r.Ready {
		in.Refused = n.ports.Refusals(ctx, in.Objects, n.cfg.NodeName)
		in.NextStart = n.nextStartProblems(ctx, in.Objects)
		in.Reported = append(in.Reported, n.disposableWarnings(ctx, in.Objects, in.Pods)...)
		in.Reported = append(in.Reported, n.declaredVolumeProblems(in.Objects, in.Pods, r.Applications)...)
		in.Reported = append(in.Reported, n.writerWarnings(ctx, in.Objects, in.Pods)...)
	}
	in.LoadedImages = n.loadedImages(ctx, r)
	in.Reported = append(in.Reported, n.sources.secretFiles.Warnings(ctx, n.cfg.ManifestDir, n.sources.dir.State().Documents)...)
	return in.Objects, appstatus.ExplainStoppedHolders(rules.Evaluate(in), r.Applications)
}

// stoppedObjects returns the workloads, Services and claims that a stop concerns.
func stoppedObjects(apps []control.Application) sets.Set[health.Object] {
	objects := sets.New[health.Object]()
	for _, app := range apps {
		objects.Insert(appstatus.StoppedObjects(app)...)
	}
	return objects
}

// declaredJobs returns the Jobs that the sources provide.
func declaredJobs(sources []control.Source) []health.Object {
	var jobs []health.Object
	for _, source := range sources {
		for _, o := range source.Objects {
			if o.Kind == "Job" {
				jobs = append(jobs, health.Object{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name})
			}
		}
	}
	return jobs
}

// withCurrentStatus returns the pods whose status the rules can trust. It omits a static pod that is
// terminating: if its manifest was removed and added again, the pod still shows its predecessor's status.
func withCurrentStatus(pods []*v1.Pod, isTerminating func(types.UID) bool) []*v1.Pod {
	var current []*v1.Pod
	for _, pod := range pods {
		isStale := staticpod.IsStatic(pod) && !workloads.HasEnded(pod) && isTerminating(pod.UID)
		if !isStale {
			current = append(current, pod)
		}
	}
	return current
}

// addObjects adds what the rules need from the API, or nothing after an error. It leaves out the node's own
// pods, of which the kubelet has a newer status.
func (n *node) addObjects(ctx context.Context, in *rules.Input) error {
	objects, err := workloads.List(ctx, n.api.admin, n.api.Cached)
	if err != nil {
		return err
	}
	objects.Pods = slices.DeleteFunc(objects.Pods, func(pod *v1.Pod) bool { return pod.Spec.NodeName == n.cfg.NodeName })
	resources, err := n.api.CustomResources(ctx)
	if err != nil {
		return err
	}
	apiServices, err := n.api.APIServices()
	if err != nil {
		return err
	}
	secrets, err := monitor.ReadTLSSecrets(ctx, n.api.admin.CoreV1(), objects.Ingresses)
	if err != nil {
		return err
	}
	in.Objects, in.Resources, in.APIServices, in.TLSSecrets = objects, resources, apiServices, secrets
	return nil
}

// changeProblems returns the problems of the node's settings, of a new time zone and of a failed upgrade.
func (e *environment) changeProblems(ctx context.Context) []health.Problem {
	return slices.Concat(e.settingsChecker.Problems(ctx), e.timeZoneProblems(), upgrade.DefaultState.Problems(e.in))
}

// storageMetrics returns the usage of claims and the growth of the node's disk, as far as the
// metrics server has measured them.
func (n *node) storageMetrics(ctx context.Context, hasClaims bool) (volumes []v1alpha1.VolumeMetrics, growth *v1alpha1.Growth) {
	if hasClaims {
		volumes = listMetrics[v1alpha1.VolumeMetrics](ctx, n, v1alpha1.Volumes, nil)
	}
	for _, node := range listMetrics[v1alpha1.NodeUsage](ctx, n, v1alpha1.NodeUsages, url.Values{v1alpha1.ParamDetails: {"true"}}) {
		if node.Filesystem != nil {
			growth = node.Filesystem.Growth
		}
	}
	return volumes, growth
}

// listMetrics lists a resource of the metrics API. It only logs an error.
func listMetrics[T any](ctx context.Context, n *node, resource string, query url.Values) []T {
	request := n.api.admin.CoreV1().RESTClient().Get().AbsPath(v1alpha1.Path, resource).SetHeader("Accept", "application/json")
	for name := range query {
		request.Param(name, query.Get(name))
	}
	var list v1alpha1.List[T]
	data, err := request.DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		n.logger("monitor").Debug("cannot read usage; evaluating without it", "resource", resource, "err", err)
	}
	return list.Items
}

// addUsage adds the kubelet's stats to the input of the rules.
func (n *node) addUsage(in *rules.Input, stats *kubeletstats.Collection, growth *v1alpha1.Growth) {
	if stats == nil {
		return
	}
	usage := rules.NodeUsage{Summary: stats.Summary, Growth: growth}
	// This cannot fail, because the kubelet was created from the same settings.
	if cfg, err := nodeconfig.EffectiveKubelet(n.cfg, n.in, "", 0); err == nil {
		usage.Hard = cfg.EvictionHard
		usage.Soft = cfg.EvictionSoft
	}
	in.Usage = []rules.NodeUsage{usage}
	in.Unenforced = sets.New[health.Object]()
	for i, volumes := range stats.Volumes {
		for _, v := range volumes {
			if v.Unenforced {
				in.Unenforced.Insert(workloads.Claim(stats.Summary.Pods[i].PodRef.Namespace, v.Claim))
			}
		}
	}
}

// addLogs adds the last log lines to each problem that refers to a container's log. The lines of a failed
// rollout are stored already. Of the other logs, it reads at most maxLogs.
func (n *node) addLogs(ctx context.Context, problems []health.Problem) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	var reads sync.WaitGroup
	readsLeft := maxLogs
	for i, p := range problems {
		if tail, isSaved := n.sources.failedLogs.tail(p); isSaved {
			problems[i].Log.Tail = tail
			continue
		}
		if p.Log.Container != "" && readsLeft > 0 {
			readsLeft--
			reads.Go(func() {
				tail := workloads.LogTail(ctx, n.api.admin.CoreV1(), p)
				if tail == "" && p.Code == health.JobFailed {
					tail = workloads.RetainedLogTail(ctx, n.kubelet.Exits(), p)
				}
				problems[i].Log.Tail = tail
			})
		}
	}
	reads.Wait()
}
