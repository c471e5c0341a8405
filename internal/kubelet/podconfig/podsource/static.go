package podsource

import (
	"context"
	"fmt"
	"log/slog"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
)

// StaticConfig configures a source of static pods.
type StaticConfig struct {
	// Source is staticpod.SourceFile or staticpod.SourceHTTP.
	Source string
	// Node is this node's name.
	Node string
	// AllowAPIReferences lets static pods reference ConfigMaps, Secrets, claims and service
	// accounts; a pod with a service account then gets its token. The default, false, is upstream's
	// rule.
	AllowAPIReferences bool
	// OverwriteNodeName runs a pod whose spec.nodeName is not this node's, as upstream does. By default
	// Check rejects it.
	OverwriteNodeName bool
	// Classes provides RuntimeClasses. The source acquires the classes that its pods reference, and their
	// changes must be passed to ObjectChanged.
	Classes classes
	// AdoptedUID is called for each pod whose manifest sets no UID. Optional.
	AdoptedUID UIDFunc
	Deliver    Deliver
	Log        *slog.Logger
}

// A UIDFunc returns the UID under which an upstream kubelet started the pod of a document, or "".
// own is the UID that Holdfast would give the pod.
type UIDFunc func(d manifest.Document, source string, own types.UID) types.UID

// Static is a source that builds static pods from manifest documents.
type Static struct {
	cfg  StaticConfig
	docs *latest[[]manifest.Document]

	// Accessed only by Run's goroutine.

	warned       map[types.UID]bool              // pods in the last delivery whose warnings were logged
	knownClasses map[string]*nodev1.RuntimeClass // by name: the classes used in the last delivery
	usesClasses  bool                            // the source has acquired at least one class
}

// NewStatic returns the source. Call Run to start it.
func NewStatic(cfg StaticConfig) *Static {
	return &Static{cfg: cfg, docs: newLatest[[]manifest.Document]()}
}

// Update sets the active documents; kinds other than Pod yield no pods. It never blocks and may be
// called at any time. Do not call it before the active documents are known, because the first call
// marks the source as seen.
func (s *Static) Update(docs []manifest.Document) { s.docs.put(docs) }

// Run delivers the pods of each Update until ctx is done, and returns nil.
func (s *Static) Run(ctx context.Context) error {
	for {
		docs, ok := s.docs.get(ctx)
		if !ok {
			return nil
		}
		s.resolveClasses(ctx, docs)
		if ctx.Err() != nil {
			return nil
		}
		s.cfg.Deliver(ctx, s.delivery(docs))
	}
}

// delivery returns the static pods of the documents.
func (s *Static) delivery(docs []manifest.Document) desired.Delivery {
	all := desired.Delivery{Source: s.cfg.Source, Pods: []*corev1.Pod{}}
	warned := map[types.UID]bool{}
	priorities := priorityClasses(docs)
	for _, d := range docs {
		pod, ok := d.Object.(*corev1.Pod)
		if !ok {
			continue
		}
		static, err := s.static(pod, d)
		if err != nil {
			// The document's JSON was already parsed, so this is a bug.
			s.cfg.Log.Error("cannot build static pod", "pod", d.Key.String(), "err", err)
			continue
		}
		if s.cfg.AdoptedUID != nil && pod.UID == "" {
			if uid := s.cfg.AdoptedUID(d, s.cfg.Source, static.UID); uid != "" {
				staticpod.Adopt(static, uid)
			}
		}
		if s.cfg.AllowAPIReferences {
			staticpod.AddToken(static)
		}
		s.applyClass(static)
		staticpod.ApplyPriorityClass(static, priorities)
		if s.namesOtherNode(pod) {
			warned[static.UID] = true
			if !s.warned[static.UID] {
				s.cfg.Log.Warn("ignoring a static pod's spec.nodeName", "pod", d.Key.String(), "file", d.File, "node", pod.Spec.NodeName)
			}
		}
		if text := staticpod.PriorityWarning(pod, priorities); text != "" {
			warned[static.UID] = true
			if !s.warned[static.UID] {
				s.cfg.Log.Warn("static pod has a priority problem", "pod", d.Key.String(), "file", d.File, "problem", text)
			}
		}
		all.Pods = append(all.Pods, static)
		all.Locations = append(all.Locations, fmt.Sprintf("%s:%d", d.File, d.Line))
	}
	s.warned = warned
	return all
}

// priorityClasses returns the PriorityClasses defined in docs. Classes that exist only in the API
// are not looked up, because the start order must not depend on the API server.
func priorityClasses(docs []manifest.Document) []*schedulingv1.PriorityClass {
	var all []*schedulingv1.PriorityClass
	for _, d := range docs {
		if class, ok := d.Object.(*schedulingv1.PriorityClass); ok {
			all = append(all, class)
		}
	}
	return all
}

// static returns the static pod for a document. As upstream, a URL is part of the UID; a document's
// location within a directory is not.
func (s *Static) static(pod *corev1.Pod, d manifest.Document) (*corev1.Pod, error) {
	if s.cfg.Source == staticpod.SourceHTTP && pod.UID == "" {
		uid, err := staticpod.UID(d.Written, s.cfg.Node, d.File)
		if err != nil {
			return nil, err
		}
		pod = pod.DeepCopy()
		pod.UID = uid
	}
	return staticpod.New(pod, d.Written, s.cfg.Node, s.cfg.Source)
}

// Check returns the problems that prevent a document from being a static pod on this node. Manifest
// readers call it so that a rejected edit leaves the last valid version active.
func (s *Static) Check(d manifest.Document) []manifest.Problem {
	pod, ok := d.Object.(*corev1.Pod)
	if !ok {
		return s.checkOtherKind(d)
	}
	var problems []manifest.Problem
	if bad := apivalidation.NameIsDNSSubdomain(staticpod.Name(pod.Name, s.cfg.Node), false); len(bad) > 0 {
		problems = append(problems, d.Problem(manifest.ReasonRejected, "metadata.name",
			fmt.Sprintf("with the node name appended it is %q: %s", staticpod.Name(pod.Name, s.cfg.Node), bad[0]), "choose a shorter name"))
	}
	if s.namesOtherNode(pod) && !s.cfg.OverwriteNodeName {
		problems = append(problems, d.Problem(manifest.ReasonRejected, "spec.nodeName",
			fmt.Sprintf("static pods here run on node %s, not on %s", s.cfg.Node, pod.Spec.NodeName), "remove the field"))
	}
	if s.cfg.AllowAPIReferences {
		return problems
	}
	for _, ref := range staticpod.References(pod) {
		problems = append(problems, d.Problem(manifest.ReasonRejected, ref.Field,
			"static pods may not reference "+ref.Resource, "create the pod through the API instead"))
	}
	return problems
}

func (s *Static) namesOtherNode(pod *corev1.Pod) bool {
	return pod.Spec.NodeName != "" && pod.Spec.NodeName != s.cfg.Node
}

// checkOtherKind checks a document that is not a Pod. It rejects the document if it comes from a URL.
// Such a document in a manifest directory is applied to the API by another component.
func (s *Static) checkOtherKind(d manifest.Document) []manifest.Problem {
	if s.cfg.Source != staticpod.SourceHTTP {
		return nil
	}
	return []manifest.Problem{d.Problem(manifest.ReasonRejected, "kind", "a manifest URL may contain only pods", "put it in the manifest directory, or apply it with kubectl")}
}
