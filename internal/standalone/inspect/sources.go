package inspect

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// DirSource describes the manifest directory for a report.
func DirSource(dir, node string, s manifestdir.State) control.Source {
	source := control.Source{
		Name:     staticpod.SourceFile,
		Place:    dir,
		State:    sourceState(s.LastGood, s.Failed, s.Known),
		LastGood: s.LastGood,
		Message:  s.Failed,
		Since:    s.Since,
		Objects:  sourceObjects(s.Documents, s.Kept, node),
		Problems: ManifestProblems(s.Problems),
		Ignored:  ignoredFiles(s.Ignored),
	}
	return source
}

// ignoredFiles explains why files and directories were not read as manifests.
func ignoredFiles(names []string) []control.IgnoredFile {
	files := make([]control.IgnoredFile, len(names))
	for i, name := range names {
		files[i] = control.IgnoredFile{File: name, Reason: "not a manifest: the name must end in .yaml, .yml or .json"}
		switch {
		case strings.HasSuffix(name, "/"):
			files[i].Reason = "subdirectories are not read"
		case manifestdir.IsKustomization(name):
			files[i].Reason = "the kustomization above it does not include it: add its directory to the resources there, or to " + manifestdir.IgnoreFile
		case filepath.Base(name) == manifestdir.ChartFile:
			files[i].Reason = "its directory is a chart: to install it, name it in a HelmChart outside that directory"
		case manifest.IsManifest(filepath.Base(name)):
			files[i].Reason = "it lacks apiVersion and kind, or the kustomization beside or above it does not list it"
		}
	}
	return files
}

// sourceObjects lists a source's applied documents. kept names the documents for which the source retains
// the last valid version.
func sourceObjects(docs []manifest.Document, kept []manifest.Key, node string) []control.SourceObject {
	objects := make([]control.SourceObject, len(docs))
	for i, d := range docs {
		objects[i] = control.SourceObject{
			Kind:      d.Key.Kind,
			Namespace: d.Key.Namespace,
			Name:      d.Key.Name,
			Place:     fmt.Sprintf("%s:%d", d.File, d.Line),
			Kept:      slices.Contains(kept, d.Key),
		}
		if _, ok := d.Object.(*v1.Pod); ok {
			objects[i].Pod = staticpod.Name(d.Key.Name, node)
		}
	}
	return objects
}

// APISource describes the API as a source of the pods bound to this node.
func APISource(address string, pods []*v1.Pod, s podsource.State) control.Source {
	source := control.Source{
		Name:     staticpod.SourceAPI,
		Place:    "https://" + address,
		State:    sourceState(s.LastGood, s.Failed, s.Restored),
		LastGood: s.LastGood,
		Message:  s.Failed,
		Since:    s.Since,
		Objects:  []control.SourceObject{},
		Problems: []health.Problem{},
	}
	if source.State == control.SourceRestored && !s.RestoredFrom.IsZero() {
		source.Message = fmt.Sprintf("pods run from the checkpoint of %s: %s", s.RestoredFrom.UTC().Format(time.RFC3339), cmp.Or(s.Failed, "no response yet"))
	}
	for _, pod := range pods {
		if staticpod.Source(pod) == staticpod.SourceAPI {
			source.Objects = append(source.Objects, control.SourceObject{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name})
		}
	}
	slices.SortFunc(source.Objects, func(a, b control.SourceObject) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return source
}

// AddSourceProblems attaches the kubelet's problems to the sources that they concern. Each problem is about
// a pod that the kubelet skips because another pod has the same name.
func AddSourceProblems(sources []control.Source, problems []health.Problem) []control.Source {
	for i := range sources {
		for _, f := range problems {
			if f.Source == sources[i].PodSource() {
				markLeftOut(sources[i].Objects, f.Object)
			}
			if f.Source == sources[i].Name {
				f.Reason = manifest.ReasonDuplicate
				sources[i].Problems = append(sources[i].Problems, f)
			}
		}
	}
	return sources
}

// markLeftOut marks the static pod that a problem refers to. API pods are never marked: they run
// beside the pod that they conflict with.
func markLeftOut(objects []control.SourceObject, pod health.Object) {
	for i, o := range objects {
		if o.Pod != "" && pod == health.Pod(o.Namespace, o.Pod) {
			objects[i].LeftOut = true
		}
	}
}

// sourceState derives a source's state from its last success in this run (zero if none), its
// current error ("" if none), and whether its content is known from an earlier run.
func sourceState(lastGood time.Time, failed string, known bool) control.SourceState {
	switch {
	case !lastGood.IsZero() && failed != "":
		return control.SourceFailing
	case !lastGood.IsZero():
		return control.SourceOK
	case known:
		return control.SourceRestored
	default:
		return control.SourceSilent
	}
}

// ManifestProblems returns the problems of files as errors with codes. The result is never nil.
func ManifestProblems(problems []manifest.Problem) []health.Problem {
	coded := make([]health.Problem, len(problems))
	for i, p := range problems {
		p.Code = manifestCode(p.Reason)
		p.Severity = health.Error
		coded[i] = p
	}
	return coded
}

func manifestCode(reason manifest.Reason) health.Code {
	switch reason {
	case manifest.ReasonUnreadable:
		return health.SourceUnreadable
	case manifest.ReasonNotApplied, manifest.ReasonImageUnavailable:
		return health.ManifestNotApplied
	case manifest.ReasonHelm:
		return health.HelmReleaseFailed
	case manifest.ReasonImageArchive:
		return health.ImageArchiveInvalid
	default:
		return health.ManifestInvalid
	}
}

// URLSource describes the manifest URL for a report.
func URLSource(node string, s manifesturl.State) control.Source {
	lastGood := s.LastGood
	if s.Restored {
		lastGood = time.Time{} // the response is from an earlier run
	}
	return control.Source{
		Name:     staticpod.SourceHTTP,
		Place:    s.Address,
		State:    sourceState(lastGood, s.Failed, s.Known),
		LastGood: s.LastGood,
		Message:  s.Failed,
		Since:    s.Since,
		Objects:  sourceObjects(s.Documents, s.Kept, node),
		Problems: ManifestProblems(s.Problems),
	}
}
