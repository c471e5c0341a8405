package kubelet

import (
	"cmp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/startorder"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/imagegate"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// SetManifests replaces the documents of the manifest directory. Until the first call, the source
// "file" has not been seen and no pod is removed.
func (k *Kubelet) SetManifests(docs []manifest.Document) { k.sources.file.Update(docs) }

// CheckManifest returns the reasons why a document's pod or pod template can never run on this node.
func (k *Kubelet) CheckManifest(d manifest.Document) []manifest.Problem {
	return checkDocument(k.sources.file, k.hostFeatures(), d)
}

// ImageGate returns the gate that delays edits in the manifest directory until their images are present.
func (k *Kubelet) ImageGate() *imagegate.Gate { return k.sources.imageGate }

// SetURLManifests is SetManifests for the manifest URL. Each document's File is the URL that it
// came from.
func (k *Kubelet) SetURLManifests(docs []manifest.Document) { k.sources.url.Update(docs) }

// CheckURLManifest is CheckManifest for a document of the manifest URL.
func (k *Kubelet) CheckURLManifest(d manifest.Document) []manifest.Problem {
	return checkDocument(k.sources.url, k.hostFeatures(), d)
}

func (k *Kubelet) hostFeatures() podadmit.Node {
	return podadmit.Node{AppArmor: hoststats.AppArmor(), UnsafeSysctls: k.env.UnsafeSysctls}
}

// NewCheck returns the CheckManifest of a standalone node with this name, on a
// host that supports every feature.
func NewCheck(node string, unsafeSysctls ...string) func(d manifest.Document) []manifest.Problem {
	static := podsource.NewStatic(podsource.StaticConfig{Source: staticpod.SourceFile, Node: node, AllowAPIReferences: true})
	host := podadmit.Node{AppArmor: true, UnsafeSysctls: unsafeSysctls}
	return func(d manifest.Document) []manifest.Problem { return checkDocument(static, host, d) }
}

// NewClusterCheck is NewCheck for a source of a cluster's node on this host. Its static pods may not refer to
// API objects.
func NewClusterCheck(node, source string, unsafeSysctls []string) func(d manifest.Document) []manifest.Problem {
	static := podsource.NewStatic(podsource.StaticConfig{Source: source, Node: node, OverwriteNodeName: true})
	host := podadmit.Node{AppArmor: hoststats.AppArmor(), UnsafeSysctls: unsafeSysctls}
	return func(d manifest.Document) []manifest.Problem { return checkDocument(static, host, d) }
}

// checkDocument finds what would fail regardless of the other pods on the node.
// Admission is too late for that: the pod's previous version has stopped by then.
func checkDocument(static *podsource.Static, host podadmit.Node, d manifest.Document) []manifest.Problem {
	problems := append(static.Check(d), manifest.CheckRunnable(d)...)
	pod, fieldPrefix := d.Pod()
	if pod == nil || len(problems) > 0 {
		return problems
	}

	pod = pod.DeepCopy()
	pod.UID = cmp.Or(pod.UID, "placeholder")
	isStatic := fieldPrefix == "" // only the template of a workload has a prefix
	if isStatic {
		if message := startorder.Check(pod, d.Key.Namespace); message != "" {
			field := "metadata.annotations[" + startorder.Annotation + "]"
			return []manifest.Problem{d.Problem(manifest.ReasonRejected, field, message, "")}
		}
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, staticpod.SourceAnnotation, staticpod.SourceFile)
	}

	rejection := podadmit.Admit(host, pod, nil)
	if rejection == nil {
		return nil
	}
	field := ""
	message := rejection.Message
	var hint shellword.Remedy
	if f := podadmit.Unsupported(pod); f != nil {
		field, message, hint = f.Path, f.Why, "remove the field"
	}
	field = strings.TrimSuffix(fieldPrefix+field, ".")
	return []manifest.Problem{d.Problem(manifest.ReasonRejected, field, message, hint)}
}
