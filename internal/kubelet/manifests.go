package kubelet

import (
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// SetManifests replaces the documents of the manifest directory. Until the first call, the source
// "file" has not been seen and no pod is removed.
func (k *Kubelet) SetManifests(docs []manifest.Document) { k.sources.file.Update(docs) }

// CheckManifest returns why a document cannot be a static pod on this node.
func (k *Kubelet) CheckManifest(d manifest.Document) []manifest.Problem {
	return checkStatic(k.sources.file, hoststats.AppArmor(), d)
}

// SetURLManifests is SetManifests for the manifest URL. Each document's File is the URL that it
// came from.
func (k *Kubelet) SetURLManifests(docs []manifest.Document) { k.sources.url.Update(docs) }

// CheckURLManifest is CheckManifest for the manifest URL.
func (k *Kubelet) CheckURLManifest(d manifest.Document) []manifest.Problem {
	return checkStatic(k.sources.url, hoststats.AppArmor(), d)
}

// NewCheck returns an offline equivalent of Kubelet.CheckManifest for the named node. It assumes
// that static pods may refer to API objects and that the host has every optional feature.
func NewCheck(node string) func(d manifest.Document) []manifest.Problem {
	static := podsource.NewStatic(podsource.StaticConfig{Source: staticpod.SourceFile, Node: node, AllowAPIReferences: true})
	return func(d manifest.Document) []manifest.Problem { return checkStatic(static, true, d) }
}

// checkStatic returns why a document is not a valid static pod, or would be rejected whatever else
// runs on the node. Leaving that to admission would be too late: the pod's previous version has
// been terminated by then.
func checkStatic(static *podsource.Static, appArmor bool, d manifest.Document) []manifest.Problem {
	problems := static.Check(d)
	pod, ok := d.Object.(*v1.Pod)
	if !ok || len(problems) > 0 {
		return problems
	}
	if invalid := startorder.Check(pod, d.Key.Namespace); invalid != "" {
		field := "metadata.annotations[" + startorder.Annotation + "]"
		return []manifest.Problem{d.Problem(manifest.ReasonRejected, field, invalid, "")}
	}
	candidate := pod.DeepCopy()
	if candidate.UID == "" {
		candidate.UID = "of-its-content"
	}
	if candidate.Annotations == nil {
		candidate.Annotations = map[string]string{}
	}
	candidate.Annotations[staticpod.SourceAnnotation] = staticpod.SourceFile
	rejection := podadmit.Admit(podadmit.Node{AppArmor: appArmor}, candidate, nil)
	if rejection == nil {
		return nil
	}
	field, message, hint := "", rejection.Message, ""
	if rejection.Reason == reason.UnsupportedField {
		field, message, _ = strings.Cut(rejection.Message, ": ")
		field, _, _ = strings.Cut(field, " ") // spec.volumes[0] (cache)
		hint = "remove the field"
	}
	return []manifest.Problem{d.Problem(manifest.ReasonRejected, field, message, hint)}
}
