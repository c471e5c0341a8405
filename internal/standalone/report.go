package standalone

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/doctor"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// baseReport returns the part of the status that is known before the node is created.
func (e *environment) baseReport() control.Report {
	r := control.Report{
		Node:        e.cfg.NodeName,
		RootDir:     e.in.Root,
		ID:          e.in.ID,
		PID:         os.Getpid(),
		Version:     version.Version,
		Started:     e.started,
		Kubeconfig:  e.in.Kubeconfig(),
		ManifestDir: e.cfg.ManifestDir,
		Components:  e.status.Components(),
		Sources:     []control.Source{},
		Pods:        []control.Pod{},
		Images:      []control.Image{},
		Problems:    []health.Problem{},
	}
	r.AddProblems(e.status.Problems()...)
	return r
}

// report returns the status that the node's components know. It lacks the problems that only
// [node.evaluate] finds.
func (n *node) report(ctx context.Context) control.Report {
	// Each of these is published after the next, so this order finds no state without its details.
	ready := n.isReady()
	incomplete := n.sources.apps.Incomplete()
	applications := n.sources.apps.Applications()
	r := n.baseReport()

	r.Ready = ready
	r.Applications = applications
	if ready && incomplete {
		r.AddProblems(incompleteStatus(n.cfg.NodeName, "the node has not evaluated its applications yet",
			"try again in a moment; if this lasts, the node's log has the cause"))
	}
	r.API = "https://" + n.api.Address()
	r.APIOutside = n.api.addresses.External(n.api.Port())
	for _, c := range n.api.Certificates() {
		r.Certificates = append(r.Certificates, control.Certificate{Name: c.Name, File: c.File, Expires: c.Expires, Names: c.Names})
	}
	for _, a := range n.archives.Archives() {
		r.Images = append(r.Images, control.Image{File: a.File, State: string(a.State), Names: append([]string{}, a.Images...)})
	}
	r.Downloads = n.sources.apps.Downloads()
	pods := n.kubelet.Pods()
	for _, pod := range pods {
		r.Pods = append(r.Pods, reportPod(pod, n.kubelet.IsTerminating(pod.UID), r.Downloads))
	}
	kubeletProblems := n.kubelet.Problems()
	r.AddProblems(health.Merge(
		kubeletProblems,
		n.kubelet.endpoint.Problems(),
		n.api.problems(n.cfg.NodeName),
		n.runtimeProblems(ctx),
		n.storage.problems(pods),
		n.sources.repositoryProblems(),
		n.freezes.Problems(),
		n.snapshots.Problems(),
		n.rebootProblems(),
		unfinished.Problems(n.in.Root),
		unfinished.StoppedProblems(n.in.Root, r.Applications),
	)...)
	described := n.sources.describe(n.api.Address())
	r.Sources = inspect.AddSourceProblems(described, kubeletProblems)
	slices.SortFunc(r.Pods, func(a, b control.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return r
}

// outline implements the field of that name in [statusapi.Config].
func (n *node) outline() control.Report {
	r := n.baseReport()
	r.Applications = n.sources.apps.Applications()
	r.Sources = n.sources.describe(n.api.Address())
	return r
}

// hostWarnings returns the current warnings and errors of "holdfast doctor", which checks the host.
func (e *environment) hostWarnings() []health.Problem {
	host := doctor.ReadFiles(inspect.HostConfig(e.cfg), time.Now())
	return warningsOfFindings(doctor.Evaluate(host))
}

// warningsOfFindings converts the doctor's warnings and errors. An error becomes a warning too, because
// the node is evidently running.
func warningsOfFindings(findings []doctor.Finding) []health.Problem {
	var warnings []health.Problem
	for _, f := range findings {
		if f.Level == doctor.Warning || f.Level == doctor.Error {
			warnings = append(warnings, health.Problem{
				Code:     health.HostUnfit,
				Severity: health.Warning,
				Object:   health.Object{Kind: "Host"},
				Field:    f.ID,
				Message:  f.Found + ": " + f.Why,
				Hint:     f.Remedy,
			})
		}
	}
	return warnings
}

// rebootProblems reports an unplanned reboot for the first minutes after it.
func (e *environment) rebootProblems() []health.Problem {
	const shownFor = 10 * time.Minute
	if !e.afterUnplannedReboot || time.Since(e.started) > shownFor {
		return nil
	}
	return []health.Problem{{
		Code:     health.UnplannedReboot,
		Severity: health.Warning,
		Object:   health.Node(e.cfg.NodeName),
		Message:  "the host has restarted without stopping the agent first, as after a power cut or a crash of the kernel",
		Hint:     `"journalctl --boot=-1 --lines=50" shows the host's last messages, if its journal is persistent; this warning ends after ten minutes`,
		Since:    e.started,
	}}
}

// evaluatedReport is like [node.report], but also has the workloads, the Services and the problems that
// [node.evaluate] finds, with log lines if its reader may see them. It sends requests to the API.
func (n *node) evaluatedReport(ctx context.Context, withLogs bool) control.Report {
	// The phase is read first, because the node may become ready during the evaluation.
	phase := n.monitor.Phase()
	n.awaitApplications(ctx)
	refreshCtx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	n.sources.apps.Refresh(refreshCtx)

	r := n.report(ctx)
	objects, problems := n.evaluate(ctx, r)
	problems = n.monitor.Record(ctx, phase, problems)
	shown, silenced := health.SplitSilenced(problems)
	r.Silenced = silenced
	r.Problems, r.Warnings = health.Split(shown)
	r.Past = monitor.WithExits(n.monitor.Past(), n.kubelet.Exits(), time.Now())

	hostIP := n.address
	if n.services != nil {
		hostIP = cmp.Or(n.services.HostAddress(), hostIP)
	}
	// A workload whose problem is silenced is still not ready, so its state takes all problems into account.
	health.Sort(problems)
	r.Workloads = workloads.Summarize(objects.Workloads(), problems)
	if n.backups != nil {
		r.Backups = n.backups.Report(objects.Claims)
	}
	objects.SetWorkloads(r.Pods)
	r.Services = objects.SummarizeServices(hostIP.String())
	if r.Ready && withLogs {
		n.addLogs(ctx, r.Problems)
		n.addLogs(ctx, r.Warnings)
	}
	return r
}

// fullReport is like [node.evaluatedReport], but repeats the checks of admission, because the operator may have just
// changed a policy.
func (n *node) fullReport(ctx context.Context, withLogs bool) control.Report {
	n.replacements.Expire()
	return n.evaluatedReport(ctx, withLogs)
}

// apiStatus returns the report for the dashboard. The dashboard polls, so the cached results of admission are kept.
func (n *node) apiStatus(ctx context.Context, withLogs bool) statusapi.Status {
	r := n.evaluatedReport(ctx, withLogs)
	var disks []lifecycle.Status
	if r.Ready {
		disks = n.storage.provisioner.Entries()
	}
	return statusapi.New(r, disks, statusapi.ReadFile)
}

// reportPod summarizes a pod for the report. terminating is whether the kubelet is stopping its
// containers.
func reportPod(pod *v1.Pod, terminating bool, downloads control.Downloads) control.Pod {
	p := control.Pod{
		Namespace: pod.Namespace, Name: pod.Name, Source: staticpod.Source(pod),
		Phase: string(pod.Status.Phase), Reason: pod.Status.Reason, Message: pod.Status.Message,
		Total: len(pod.Spec.Containers), IP: pod.Status.PodIP, HostNetwork: pod.Spec.HostNetwork,
	}
	if pod.Status.StartTime != nil {
		p.Started = pod.Status.StartTime.Time
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := c.State.Waiting; w != nil && p.Reason == "" && w.Message != "" {
			p.Reason = w.Reason
			p.Message = "container " + c.Name + ": " + w.Message
		}
		p.Restarts += c.RestartCount
	}
	for _, d := range downloads {
		if p.Message == "" && d.Blocks(pod) {
			p.Message = "waiting for image " + d.Image
		}
	}
	for _, c := range pod.Status.ContainerStatuses {
		if c.Ready {
			p.Ready++
		}
	}
	hasEnded := pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
	if terminating && !hasEnded {
		// A pod that was removed and added again still shows its predecessor's status.
		p.Reason = "Terminating"
		p.Message = ""
	}
	return p
}

// blocker returns why a node is not ready: a problem of the Node itself, or else the first
// component that is not running.
func blocker(r control.Report) string {
	for _, p := range r.Problems {
		if p.Object == health.Node(r.Node) {
			return p.Message
		}
	}
	for _, c := range r.Components {
		if c.State != control.Running && c.State != control.External {
			return strings.TrimSpace(c.Name + " is " + string(c.State) + " " + c.Message)
		}
	}
	return "all components are running"
}
