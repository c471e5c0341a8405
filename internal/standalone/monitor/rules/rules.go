// Package rules derives the list of problems from API objects, usage, and what a node's components
// report. A standalone node and the dashboard of a cluster use the same rules.
//
// One cause is one problem. A pod's problem is reported on its workload, once however many pods have it,
// and a symptom is left out if its cause is in the list. The rules remember nothing between evaluations,
// so a problem ends when its cause does. The few that need the past get it in [Input]. Whatever would keep
// a running pod down after a reboot is a warning while the pod runs.
//
// A message never quotes a container's output, because it may be sent off the host.
//
// Everything here is a pure function.
package rules

import (
	"cmp"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/portcheck"
)

const (
	// grace is how long a state that often ends by itself may last before it is a problem.
	grace = 2 * time.Minute
	// deadline is how long such a state may last before it is an error. It is a Deployment's
	// default progress deadline.
	deadline = 10 * time.Minute
	// recent is how long a crash, an OOM kill, an eviction or the failure of a deleted Job remains a warning.
	recent = 10 * time.Minute
)

// Input is what the rules evaluate. Only Now and Objects are required.
type Input struct {
	Now time.Time
	*workloads.Objects

	// Nodes and PersistentVolumes are set only for a cluster. A standalone node's components know more
	// about both, and put their problems in Reported.
	Nodes             []*v1.Node
	PersistentVolumes []*v1.PersistentVolume
	// Reported are the problems that a standalone node's components have found.
	Reported []health.Problem
	// NextStart contains a standalone node's warnings about the next start of its running pods. The
	// Object of each is a pod.
	NextStart []health.Problem
	// Disks contains the entries of a standalone node's provisioner.
	Disks []lifecycle.Status

	// Resources contains a standalone node's custom resources that may be problems.
	Resources []customstatus.Resource
	// APIServices contains those of a standalone node.
	APIServices []*apiregistrationv1.APIService
	// TLSSecrets contains the Secrets that a standalone node's Ingresses name.
	TLSSecrets map[health.Object]TLSSecret
	// Exits is a standalone node's journal, oldest first.
	Exits []journal.Exit
	// DeclaredJobs contains the Jobs that a standalone node's manifests declare, whether or not they exist.
	DeclaredJobs []health.Object
	// Applications are those of a standalone node.
	Applications []control.Application
	// Stopped contains the workloads, Services and claims of a standalone node's stopped applications.
	// Those workloads do not exist.
	Stopped sets.Set[health.Object]
	// Refused contains the ports of a standalone node's Services that all of their ready pods refuse.
	Refused []portcheck.Refusal
	// LoadedImages contains the names of the images that were loaded into a standalone node.
	LoadedImages []string
	// Silences come from a standalone node's settings.
	Silences []health.Silence

	Usage   []NodeUsage
	Scrapes []v1alpha1.NodeScrape
	Volumes []v1alpha1.VolumeMetrics
	// Unenforced contains the claims that are known to have no hard limit.
	Unenforced sets.Set[health.Object]

	// Ongoing contains the problems of a standalone node's last evaluation, also across a restart.
	Ongoing []health.Problem
	// Started is when a standalone node's agent started. It is zero for a cluster.
	Started time.Time
	// Kubectl is the command that remedies name. Default: kubectl.
	Kubectl shellword.Line
}

// An evaluation is an Input with its indexes.
type evaluation struct {
	Input
	workloads []workloads.Workload
	owners    workloads.Owners
	pods      map[health.Object]*v1.Pod
	evidence  diagnosis.Evidence
}

// Evaluate returns all problems, including the reported ones, in the order of [health.Sort].
// Those that the owner has silenced are marked.
func Evaluate(in Input) []health.Problem {
	in.Reported = health.Merge(in.Reported)
	e := newEvaluation(in)
	// podProblems adds the reported problems of pods back, on their workloads. The order of the rules matters:
	// a rule that receives the problems found so far omits the symptoms of those problems.
	problems := slices.DeleteFunc(slices.Clone(in.Reported), e.isOfPod)
	problems = append(problems, e.nodeProblems()...)
	problems = append(problems, e.claimProblems(problems)...)
	problems = append(problems, e.podProblems(problems)...)
	problems = append(problems, e.downloadProblems(problems)...)
	problems = append(problems, e.jobProblems()...)
	problems = append(problems, e.expiredJobProblems()...)
	problems = append(problems, e.createProblems()...)
	problems = e.withDeadlines(problems)
	e.raiseOutages(problems)
	e.raiseOversized(problems)
	problems = append(problems, e.overlappingRuns(problems)...)
	problems = append(problems, e.unsuccessfulRuns(problems)...)
	problems = append(problems, e.scheduleProblems(problems)...)
	problems = append(problems, e.autoscalerProblems(problems)...)
	problems = slices.Concat(problems, e.serviceProblems(), e.ingressProblems(), e.volumeProblems(), e.diskProblems())
	problems = append(problems, e.emptyClaimProblems()...)
	problems = append(problems, e.deletedClaimProblems()...)
	problems = append(problems, e.refusalProblems(problems)...)
	problems = append(problems, e.resourceProblems()...)
	problems = slices.Concat(problems, e.tlsProblems(problems), e.apiServiceProblems(problems), e.crashProblems(problems))
	problems = append(problems, e.nextStartProblems(problems)...)
	problems = append(problems, e.ignoredExclusions()...)
	e.adviseRecreate(problems)
	problems = e.withFailedApplications(problems)
	problems = e.withSilences(problems)
	for i := range problems {
		problems[i].Severity = cmp.Or(problems[i].Severity, health.Error)
	}
	health.Sort(problems)
	return problems
}

func newEvaluation(in Input) *evaluation {
	in.Kubectl = cmp.Or(in.Kubectl, shellword.Command("kubectl"))
	e := &evaluation{
		Input:     in,
		workloads: in.Workloads(),
		owners:    in.Owners(),
		pods:      make(map[health.Object]*v1.Pod, len(in.Pods)),
		evidence:  diagnosis.Evidence{HasJournal: !in.Started.IsZero(), Exits: in.Exits, Warnings: diagnosis.NewWarnings(in.Warnings)},
	}
	for _, pod := range in.Pods {
		e.pods[health.Pod(pod.Namespace, pod.Name)] = pod
	}
	return e
}

// isStandalone reports whether the input is from a standalone node rather than from a cluster.
func (e *evaluation) isStandalone() bool { return !e.Started.IsZero() }

// isOfPod reports whether a reported problem is that of a known pod, rather than of its definition.
func (e *evaluation) isOfPod(p health.Problem) bool {
	return p.File == "" && p.Source == "" && e.pods[p.Object] != nil
}

// isOngoingError reports whether an object had an error with that code at the last evaluation.
func (e *evaluation) isOngoingError(code health.Code, object health.Object) bool {
	return slices.ContainsFunc(e.Ongoing, func(p health.Problem) bool {
		return p.Code == code && p.Object == object && p.IsError()
	})
}

// severityAfter returns the severity of a state that often ends by itself.
func (e *evaluation) severityAfter(since time.Time) health.Severity {
	if e.Now.Sub(since) > deadline {
		return health.Error
	}
	return health.Warning
}

// command returns a quoted kubectl command that acts on an object.
func (e *evaluation) command(verb string, o health.Object) shellword.Remedy {
	command := e.Kubectl.Arg(strings.Fields(verb)...).Arg(strings.ToLower(o.Kind), o.Name)
	if o.Namespace != "" {
		command = command.Flag("-n", o.Namespace)
	}
	return shellword.Remedyf("%q", command)
}

// affected returns the objects that have one of the problems.
func affected(problems []health.Problem) sets.Set[health.Object] {
	objects := sets.New[health.Object]()
	for _, p := range problems {
		objects.Insert(p.Object)
	}
	return objects
}
