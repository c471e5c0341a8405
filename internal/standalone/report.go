package standalone

import (
	"cmp"
	"context"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/version"
)

// report returns the node's current status.
func (n *node) report(context.Context) control.Report {
	r := control.Report{
		Node: n.cfg.NodeName, RootDir: n.in.Root, ID: n.in.ID, PID: os.Getpid(), Version: version.Version, Started: n.started,
		Kubeconfig: n.in.Kubeconfig(), ManifestDir: n.cfg.ManifestDir,
		Components: n.status.Components(), Problems: n.status.Problems(), Sources: []control.Source{}, Pods: []control.Pod{}, Images: []control.Image{},
	}
	select {
	case <-n.prepared:
	default:
		return r // the components do not exist yet
	}
	select {
	case <-n.ready:
		r.Ready = true
	default:
	}
	r.Warnings = append(r.Warnings, n.omittedFlagWarnings()...)
	r.API = "https://" + n.api.Address()
	r.APIOutside = n.externalEndpoints()
	r.Problems = append(r.Problems, n.bindProblems()...)
	for _, c := range n.api.Certificates() {
		r.Certificates = append(r.Certificates, control.Certificate{Name: c.Name, File: c.File, Expires: c.Expires, Names: c.Names})
	}
	for _, err := range n.api.CertificateProblems() {
		r.Problems = append(r.Problems, control.Problem{Message: err.Error()})
	}
	r.Problems = append(r.Problems, n.kubeletTLS.problems()...)
	for _, pod := range n.kubelet.Pods() {
		p := reportPod(pod, n.kubelet.IsTerminating(pod.UID))
		r.Pods = append(r.Pods, p)
		if p.Reason != "" && p.Message != "" {
			r.Problems = append(r.Problems, control.Problem{Object: "Pod " + p.Namespace + "/" + p.Name, Message: p.Reason + ": " + p.Message})
		}
	}
	if shortage := n.api.Shortage(); shortage != "" {
		r.Problems = append(r.Problems, control.Problem{Object: "Node " + n.cfg.NodeName, Message: shortage})
	}
	problems := n.kubelet.Problems()
	for _, f := range problems {
		r.Problems = append(r.Problems, control.Problem{Object: f.Object, Message: f.Message, Since: f.Since})
	}
	r.Problems = append(r.Problems, diskProblems(n.provisioner.Entries())...)
	r.Images = n.reportArchives()
	r.Sources = inspect.AddSourceProblems(n.sources(), problems)
	slices.SortFunc(r.Pods, func(a, b control.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return r
}

// workloadsTimeout bounds the API's share of a report, so that a hung API leaves the rest readable.
const workloadsTimeout = 3 * time.Second

// fullReport adds the workloads and Services to report, at the cost of requests to the API.
func (n *node) fullReport(ctx context.Context) control.Report {
	r := n.report(ctx)
	r.Warnings = append(r.Warnings, n.hostWarnings()...)
	if !r.Ready {
		return r
	}
	ctx, cancel := context.WithTimeout(ctx, workloadsTimeout)
	defer cancel()
	objects, err := workloads.List(ctx, n.admin)
	if err != nil {
		r.Warnings = append(r.Warnings, control.Problem{Message: err.Error()})
		return r
	}
	hostIP := n.address
	if n.services != nil {
		hostIP = cmp.Or(n.services.proxies[0].HostAddress(), hostIP)
	}
	var stuck []control.Problem
	r.Workloads, stuck = objects.SummarizeWorkloads(time.Now())
	r.Problems = append(r.Problems, stuck...)
	r.Services, r.Warnings = objects.SummarizeServices(hostIP.String()), append(r.Warnings, objects.Warnings()...)
	return r
}

// apiStatus returns the part of the node's status that no API object has.
func (n *node) apiStatus(ctx context.Context) statusapi.Status {
	r := n.report(ctx)
	var disks []lifecycle.Status
	if r.Ready {
		disks = n.provisioner.Entries()
	}
	return statusapi.New(r, disks, statusapi.ReadFile)
}

// reportPod summarizes a pod for the report. terminating is whether the kubelet is stopping its
// containers.
func reportPod(pod *v1.Pod, terminating bool) control.Pod {
	p := control.Pod{
		Namespace: pod.Namespace, Name: pod.Name, Source: staticpod.Source(pod),
		Phase: string(pod.Status.Phase), Reason: pod.Status.Reason, Message: pod.Status.Message,
		Total: len(pod.Spec.Containers), IP: pod.Status.PodIP,
	}
	if pod.Status.StartTime != nil {
		p.Started = pod.Status.StartTime.Time
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := c.State.Waiting; w != nil && p.Reason == "" && w.Message != "" {
			p.Reason, p.Message = w.Reason, "container "+c.Name+": "+w.Message
		}
		p.Restarts += c.RestartCount
	}
	for _, c := range pod.Status.ContainerStatuses {
		if c.Ready {
			p.Ready++
		}
	}
	if terminal := pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed; terminating && !terminal {
		// A pod that was removed and added again still shows its predecessor's status.
		p.Reason, p.Message = "Terminating", ""
	}
	return p
}

// onRuntimeProblem records a problem of the private containerd; "" clears it.
func (n *node) onRuntimeProblem(problem string) {
	if problem == "" {
		n.status.SetComponent(componentRuntime, control.Running, "")
		n.status.SetProblems(componentRuntime, nil)
		return
	}
	n.status.SetComponent(componentRuntime, control.Failing, problem)
	n.status.SetProblems(componentRuntime, []control.Problem{{
		Object: "Node " + n.cfg.NodeName, Message: "containerd: " + problem, Since: time.Now(),
		Hint: "pods keep running, but cannot be started, stopped or exec-probed until containerd recovers",
	}})
}

// setProblems publishes one reporter's problems in the status report and as events.
func (n *node) setProblems(reporter string, problems []manifest.Problem) {
	n.status.SetProblems(reporter, inspect.ManifestProblems(problems))
	n.problemEvents.Update(reporter, problems)
}

// blocker returns why a node is not ready: a problem of the Node itself, or else the first
// component that is not running.
func blocker(r control.Report) string {
	for _, f := range r.Problems {
		if f.Object == "Node "+r.Node {
			return f.Message
		}
	}
	for _, p := range r.Components {
		if p.State != control.Running && p.State != control.External {
			return strings.TrimSpace(p.Name + " is " + string(p.State) + " " + p.Message)
		}
	}
	return "all components are running"
}

// snapshot writes a snapshot of the running node's store.
func (n *node) snapshot(w io.Writer) error {
	select {
	case <-n.prepared:
		return n.api.Snapshot(w)
	default:
		return localapi.ErrNoStore
	}
}
