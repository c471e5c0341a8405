package manifest

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// minLimit is a size in bytes below which no container can start. A smaller
// limit has a wrong or missing unit.
const minLimit = 128 << 10

// Pod returns the pod that the document runs on a Linux node, and the prefix
// that turns a field path of that pod into one of the document. It is the
// object itself for a Pod, and a pod built from the template for a workload. It
// is nil for other kinds, and for a template that selects another operating
// system. The caller must not modify it.
func (d Document) Pod() (pod *corev1.Pod, prefix string) {
	if pod, ok := d.Object.(*corev1.Pod); ok {
		return pod, ""
	}
	template, at := workload.Template(d.Object)
	if template == nil {
		return nil, ""
	}
	if os, ok := template.Spec.NodeSelector[corev1.LabelOSStable]; ok && os != string(corev1.Linux) {
		return nil, ""
	}
	return &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}, at + "."
}

// CheckRunnable returns the problems of a Pod or pod template that upstream's
// validation accepts although no container could ever start: a malformed image
// reference, a relative host path, or a limit of a few bytes.
//
// It is separate from [Parser.Parse] so that a saved document that fails it can
// still be parsed and retained.
func CheckRunnable(d Document) []Problem {
	pod, prefix := d.Pod()
	if pod == nil {
		return nil
	}
	c := runnableChecker{doc: d, mounted: map[string]bool{}}
	spec := prefix + "spec"
	for i := range pod.Spec.InitContainers {
		c.container(index(spec+".initContainers", i), &pod.Spec.InitContainers[i])
	}
	for i := range pod.Spec.Containers {
		c.container(index(spec+".containers", i), &pod.Spec.Containers[i])
	}
	if pod.Spec.Resources != nil {
		c.limits(spec+".resources.limits", pod.Spec.Resources.Limits)
	}
	for i, v := range pod.Spec.Volumes {
		if !c.mounted[v.Name] {
			continue
		}
		field := index(spec+".volumes", i)
		switch {
		case v.HostPath != nil && !path.IsAbs(v.HostPath.Path):
			c.report(field+".hostPath.path", fmt.Sprintf("%q is not an absolute path", v.HostPath.Path),
				"write the full path on the node; ~ and variables are not expanded")
		case v.Image != nil:
			c.image(field+".image.reference", v.Image.Reference)
		}
	}
	slices.SortStableFunc(c.problems, func(a, b Problem) int { return a.Line - b.Line })
	return c.problems
}

type runnableChecker struct {
	doc      Document
	mounted  map[string]bool // the names of the volumes that a container mounts
	problems []Problem
}

func (c *runnableChecker) report(field, message string, hint shellword.Remedy) {
	c.problems = append(c.problems, c.doc.Problem(ReasonRejected, field, message, hint))
}

func (c *runnableChecker) container(field string, container *corev1.Container) {
	c.image(field+".image", container.Image)
	c.limits(field+".resources.limits", container.Resources.Limits)
	for _, m := range container.VolumeMounts {
		c.mounted[m.Name] = true
	}
}

func (c *runnableChecker) image(field, image string) {
	if _, err := reference.ParseAnyReference(image); err == nil {
		return
	}
	hint := shellword.Remedyf("write [registry/]name[:tag][@digest], with the name in lower case")
	if strings.ContainsAny(image, "${") {
		hint = "variables are not expanded; write the value"
	}
	c.report(field, fmt.Sprintf("%q is not a valid image reference", shorten(image, 200)), hint)
}

func (c *runnableChecker) limits(field string, limits corev1.ResourceList) {
	for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage} {
		limit := limits[name]
		if limit.IsZero() || limit.CmpInt64(minLimit) >= 0 { // zero means unlimited
			continue
		}
		message := fmt.Sprintf("a limit of %g bytes is too small for any container", limit.AsApproximateFloat64())
		c.report(child(field, string(name)), message, unitHint(limit))
	}
}

func unitHint(q resource.Quantity) shellword.Remedy {
	if number, ok := strings.CutSuffix(q.String(), "m"); ok {
		return shellword.Remedyf(`the suffix "m" means thousandths; write %sMi`, number)
	}
	return "write the size with a unit, such as 512Mi"
}
