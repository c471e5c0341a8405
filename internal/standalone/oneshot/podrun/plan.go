package podrun

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// defaultContainerAnnotation selects the main container, which is the container that --stdin and --raw
// apply to. As for kubectl, the default is the first container.
const defaultContainerAnnotation = "kubectl.kubernetes.io/default-container"

// A plan has the objects that a run creates.
type plan struct {
	objects []manifest.Document // all but the workload, in creation order
	doc     manifest.Document   // the workload

	// Exactly one of pod and job is set.
	pod *v1.Pod
	job *batchv1.Job

	// spec points into pod or job.
	spec *v1.PodSpec
	// main points to the main container in spec. It is nil unless Stdin or Raw needs it.
	main *v1.Container
}

// Validate returns a *Failure if the documents cannot be run with these options.
// It needs no node.
func (o Options) Validate() error {
	_, err := newPlan(o)
	return err
}

func newPlan(o Options) (*plan, error) {
	p := new(plan)
	workloads := 0
	for _, d := range o.Documents {
		if gk := d.GVK.GroupKind().String(); gk == "Pod" || gk == "Job.batch" {
			p.doc = d
			workloads++
		} else {
			p.objects = append(p.objects, d)
		}
	}
	if workloads != 1 {
		return nil, failf(CodeInvalid, "found %d Pods or Jobs: give exactly one, and the objects that it needs", workloads)
	}
	slices.SortStableFunc(p.objects, func(a, b manifest.Document) int { return cmp.Compare(creationRank(a), creationRank(b)) })
	if err := p.prepare(o); err != nil {
		return nil, failf(CodeInvalid, "%s: %w", location(p.doc), err)
	}
	return p, nil
}

// creationRank orders objects for creation: namespaces, classes, volumes and definitions
// come before the objects that need them.
func creationRank(d manifest.Document) int {
	switch {
	case isCustom(d):
		return 2
	case d.Key.Namespace != "":
		return 1
	}
	return 0
}

func isCustom(d manifest.Document) bool {
	_, ok := d.Object.(*unstructured.Unstructured)
	return ok
}

// prepare decodes the workload and adapts it to the options.
func (p *plan) prepare(o Options) error {
	var annotations map[string]string
	if pod, ok := p.doc.Object.(*v1.Pod); ok {
		p.pod = pod.DeepCopy()
		p.spec = &p.pod.Spec
		annotations = p.pod.Annotations
	} else {
		p.job = new(batchv1.Job)
		if err := json.Unmarshal(p.doc.Written, p.job); err != nil {
			return err
		}
		p.spec = &p.job.Spec.Template.Spec
		annotations = p.job.Spec.Template.Annotations
		if err := checkJob(&p.job.Spec, o); err != nil {
			return err
		}
		if !o.Detach {
			// The TTL controller could delete the result and the logs before they are read.
			p.job.Spec.TTLSecondsAfterFinished = nil
		}
	}

	if len(p.spec.SchedulingGates) > 0 && !o.Detach {
		return errors.New("a pod with schedulingGates is never scheduled: remove the field")
	}
	scheduler := cmp.Or(p.spec.SchedulerName, v1.DefaultSchedulerName)
	needsOtherScheduler := scheduler != v1.DefaultSchedulerName && p.spec.NodeName == ""
	if needsOtherScheduler && !o.Detach {
		return fmt.Errorf("schedulerName %q: the node has only the default scheduler: remove the field", scheduler)
	}

	if o.Stdin == nil && !o.Raw {
		return nil
	}
	name := annotations[defaultContainerAnnotation]
	i := slices.IndexFunc(p.spec.Containers, func(c v1.Container) bool { return name == "" || c.Name == name })
	if i < 0 {
		return fmt.Errorf("the annotation %s names the container %q, which does not exist", defaultContainerAnnotation, name)
	}
	p.main = &p.spec.Containers[i]
	if p.main.TTY {
		return fmt.Errorf("container %s: a terminal alters the bytes of --stdin and --raw: remove the field tty", p.main.Name)
	}
	if o.Stdin != nil {
		policy := ptr.Deref(p.main.RestartPolicy, v1.ContainerRestartPolicy(p.spec.RestartPolicy))
		mayRestart := policy != v1.ContainerRestartPolicyNever || len(p.main.RestartPolicyRules) > 0
		if mayRestart {
			return fmt.Errorf("container %s may be restarted, and --stdin can be read only once: set restartPolicy: Never", p.main.Name)
		}
		p.main.Stdin = true
		p.main.StdinOnce = true
	}
	return nil
}

// checkJob rejects a Job that would never finish, or whose pods cannot share the streams.
func checkJob(spec *batchv1.JobSpec, o Options) error {
	usesStreams := o.Raw || o.Stdin != nil
	mayRunAgain := ptr.Deref(spec.Completions, 1) > 1 || ptr.Deref(spec.BackoffLimit, 1) > 0
	switch {
	case o.Detach:
		return nil
	case ptr.Deref(spec.Suspend, false):
		return errors.New("spec.suspend: a suspended Job never finishes: remove the field")
	case concurrency(spec) == 0 && ptr.Deref(spec.Completions, 1) > 0:
		return errors.New("spec.parallelism: a Job with parallelism 0 never finishes: remove the field")
	case concurrency(spec) > 1 && usesStreams:
		return errors.New("spec.parallelism: --stdin and --raw need one pod at a time: set it to 1")
	case o.Stdin != nil && mayRunAgain:
		return errors.New("--stdin can be read only once, so the Job must have a single attempt: set backoffLimit: 0 and at most one completion")
	}
	return nil
}

// concurrency returns the number of pods that a Job may run at once.
func concurrency(spec *batchv1.JobSpec) int32 {
	parallelism := ptr.Deref(spec.Parallelism, 1)
	return min(parallelism, ptr.Deref(spec.Completions, parallelism))
}

// gracePeriod returns the termination grace period of the workload's pods.
func (p *plan) gracePeriod() time.Duration {
	return time.Duration(ptr.Deref(p.spec.TerminationGracePeriodSeconds, v1.DefaultTerminationGracePeriodSeconds)) * time.Second
}

// location returns the prefix of an error about a document.
func location(d manifest.Document) string { return fmt.Sprintf("%s:%d: %s", d.File, d.Line, d.Key) }
