package dashboard

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli/dashboard/apicache"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// withLogs returns the problems with the end of each crash's log, as far as the user may read it. A node's report
// has those lines only for a user who may read all logs.
func (c *cluster) withLogs(ctx context.Context, problems []health.Problem) []health.Problem {
	problems = slices.Clone(problems)
	for i, p := range problems {
		if p.Log.Container == "" || p.Log.Tail != "" {
			continue
		}
		problems[i].Log.Tail, _ = apicache.Get(ctx, &c.poller, apicache.Request[string]{
			Key: fmt.Sprint("log/", p.Object.Namespace, "/", p.Pod, "/", p.Log), MaxAge: usageMaxAge, Timeout: logTimeout,
			Fetch: func(ctx context.Context) (string, error) { return workloads.LogTail(ctx, c.client.CoreV1(), p), nil },
		})
	}
	return problems
}

// problemsAbout returns the current problems of some objects.
func problemsAbout(r *control.Report, objects ...health.Object) []health.Problem {
	return filter(problemsOf(r), func(p health.Problem) bool { return slices.Contains(objects, p.Object) })
}

func pastProblemsAbout(r *control.Report, objects ...health.Object) []control.PastProblem {
	return filter(r.Past, func(p control.PastProblem) bool { return slices.Contains(objects, p.Object) })
}

// problemsOfPod returns the problems of a pod's workload that concern the pod. A problem names only one of
// the pods that have it. An unhealthy pod therefore gets every problem that names any pod.
func problemsOfPod(ofWorkload []health.Problem, pod *v1.Pod) []health.Problem {
	unhealthy := podState(pod).Level.severity() > neutral.severity()
	return filter(ofWorkload, func(p health.Problem) bool {
		isNamed := p.Pod == pod.Name || p.Object.Kind == "Pod"
		isShared := p.Pod != "" && unhealthy
		return isNamed || isShared
	})
}

// isShortage reports whether the usage of a resource can explain a problem. The mark of any other problem, such as a
// failed edit, would look like a shortage too.
func isShortage(p health.Problem) bool {
	switch p.Code {
	case health.OutOfMemory, health.PodEvicted:
		return true
	case health.ResourcePressure, health.NodeUnhealthy, health.NodeDiskFilling, health.StoreDiskFull,
		health.VolumeFull, health.VolumeFillsDisk, health.VolumeOverSize:
		return p.IsError() // A warning only predicts the shortage.
	default:
		return false
	}
}

// sameKill is how far the beginning of an OutOfMemory problem may be from the journal's time of its kill.
const sameKill = 15 * time.Second

// shortageMarks returns the marks for a chart, newest first: one for each OOM kill in the node's journal, and one
// for the beginning of each other shortage. concerns selects the problems of the chart's subject.
func shortageMarks(r *control.Report, concerns func(health.Problem) bool) []moment {
	all := problemsOf(r)
	var kills []health.Problem
	for _, past := range r.Past {
		all = append(all, past.Problem)
		if past.Exit != nil && journal.Ender(past.Exit.EndedBy) == journal.Kernel {
			for _, run := range past.Exit.Runs {
				kills = append(kills, health.Problem{Object: past.Object, Pod: run.Pod, Message: oomKill(past.Exit.Container), Since: run.Ended})
			}
		}
	}
	others := filter(all, func(p health.Problem) bool {
		isItsKill := func(kill health.Problem) bool {
			return p.Code == health.OutOfMemory && kill.Object == p.Object && kill.Since.Sub(p.Since).Abs() <= sameKill
		}
		return isShortage(p) && !slices.ContainsFunc(kills, isItsKill)
	})

	var marks []moment
	for _, p := range filter(append(kills, others...), concerns) {
		marks = append(marks, moment{Time: p.Since, State: state{bad, p.Message}})
	}
	sortDescending(marks, func(m moment) int64 { return m.Time.UnixNano() })
	return marks
}

// oomKill describes one kill, for its mark. The message of a past problem describes a whole series.
func oomKill(container string) string { return "container " + container + " ran out of memory" }

// backupProblems returns the problems that the time of the last good backup would hide.
func backupProblems(r *control.Report) []health.Problem {
	codes := []health.Code{
		health.BackupFailed, health.BackupOverdue, health.BackupIncomplete, health.BackupCheckFailed, health.BackupRetentionFailed,
		health.HostPathNotBackedUp,
	}
	return filter(problemsOf(r), func(p health.Problem) bool { return slices.Contains(codes, p.Code) })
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
