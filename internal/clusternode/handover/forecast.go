package handover

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// A Report is the result of a check. Each string is one line.
type Report struct {
	// Unaffected has a line for each static pod that keeps running.
	Unaffected []string
	// Findings are the obstacles to an undisturbed switch.
	Findings []string
}

// A Source is what Holdfast has read from staticPodPath or staticPodURL.
type Source struct {
	// Name is staticpod.SourceFile or staticpod.SourceHTTP.
	Name      string
	Documents []manifest.Document
	Problems  []manifest.Problem
	// Ignored are the files of the directory that were not read.
	Ignored []string
}

// hashUID matches the UID of a static pod whose manifest sets none. The UIDs of the API's pods have dashes.
var hashUID = regexp.MustCompile(`^[0-9a-f]{32}$`)

// CheckStaticPods describes, in one line for each static pod, whether it stays, restarts once, starts or stops.
// logs is podLogsDir. It changes nothing.
func CheckStaticPods(s *StaticPods, sources []Source, logs string) (Report, error) {
	running, err := runningPods(s.cfg.Root, logs)
	if err != nil {
		return Report{}, err
	}
	f := forecast{static: s, running: running}
	for _, source := range sources {
		f.problems = append(f.problems, source.Problems...)
		f.ignored = append(f.ignored, source.Ignored...)
		for _, d := range source.Documents {
			if err := f.addDesired(d, source.Name); err != nil {
				return f.Report, err
			}
		}
	}

	for _, uid := range slices.Sorted(maps.Keys(f.running)) {
		f.addUndesired(uid)
	}
	for _, p := range f.problems {
		f.Findings = append(f.Findings, fmt.Sprintf("a manifest would be rejected: %v", p))
	}
	return f.Report, nil
}

// A forecast is one call of CheckStaticPods. It removes the pods and problems that it has described.
type forecast struct {
	Report
	static   *StaticPods
	running  map[types.UID]string // see runningPods
	problems []manifest.Problem
	ignored  []string
}

// runningPods returns NAMESPACE/NAME of the pods in a root directory, by UID. The name comes from the pod's log
// directory, and is empty without one.
func runningPods(root, logs string) (map[types.UID]string, error) {
	podDirs, err := os.ReadDir(podvolumes.Layout(root).Pods())
	if err != nil {
		return nil, err
	}
	running := map[types.UID]string{}
	for _, dir := range podDirs {
		running[types.UID(dir.Name())] = ""
	}

	logDirs, _ := os.ReadDir(logs) // Without names, a pod that restarts is described as two pods.
	for _, dir := range logDirs {
		namespace, rest, _ := strings.Cut(dir.Name(), "_")
		name, uid, _ := strings.Cut(rest, "_")
		if _, ok := running[types.UID(uid)]; ok {
			running[types.UID(uid)] = namespace + "/" + name
		}
	}
	return running, nil
}

// nameOf returns NAMESPACE/NAME of the static pod of a manifest.
func (f *forecast) nameOf(namespace, name string) string {
	return cmp.Or(namespace, v1.NamespaceDefault) + "/" + staticpod.Name(name, f.static.cfg.Node)
}

// addDesired describes the pod of a valid document.
func (f *forecast) addDesired(d manifest.Document, source string) error {
	written, ok := d.Object.(*v1.Pod)
	if !ok {
		return nil
	}
	pod, err := staticpod.New(written, d.Written, f.static.cfg.Node, source)
	if err != nil {
		return err
	}
	if written.UID == "" {
		if source == staticpod.SourceHTTP { // The URL is part of the UID.
			if pod.UID, err = staticpod.UID(d.Written, f.static.cfg.Node, d.File); err != nil {
				return err
			}
		}
		pod.UID = cmp.Or(f.static.lookup(d, source, pod.UID), pod.UID)
	}

	name := f.nameOf(d.Key.Namespace, d.Key.Name)
	_, isAdopted := f.running[pod.UID]
	isRunning := slices.Contains(slices.Collect(maps.Values(f.running)), name)
	maps.DeleteFunc(f.running, func(uid types.UID, other string) bool { return uid == pod.UID || other == name })

	switch {
	case isAdopted && staticpod.IsCritical(pod):
		f.Unaffected = append(f.Unaffected, fmt.Sprintf("static pod %s stays", name))
	case isAdopted:
		f.Unaffected = append(f.Unaffected, fmt.Sprintf("static pod %s stays; without a system priority class, it can be evicted under resource pressure", name))
	case isRunning:
		f.Findings = append(f.Findings, fmt.Sprintf("static pod %s restarts once: %s", name, f.restartCause(name, d.File)))
	default:
		f.Findings = append(f.Findings, fmt.Sprintf("static pod %s starts: %s:%d defines it, and it is not running now", name, d.File, d.Line))
	}
	return nil
}

// restartCause says why a running pod is not that of the file which Holdfast uses.
func (f *forecast) restartCause(pod, file string) string {
	others := f.ignoredFilesOf(pod)
	for _, p := range f.problems {
		if f.concerns(p, pod) && p.File != file && !slices.Contains(others, p.File) {
			others = append(others, p.File)
		}
	}
	if len(others) == 0 {
		return "the kubelet has started it under another minor version, or not from " + file
	}
	return fmt.Sprintf("Holdfast uses %s, but the kubelet may have started it from %s. Compare the files, and keep only the right one in the directory",
		file, strings.Join(others, " or "))
}

// concerns reports whether a problem is in a manifest of a pod.
func (f *forecast) concerns(p manifest.Problem, pod string) bool {
	return p.Object.Kind == "Pod" && f.nameOf(p.Object.Namespace, p.Object.Name) == pod
}

// addUndesired describes a running pod that no valid document defines, unless it is a pod of the API.
func (f *forecast) addUndesired(uid types.UID) {
	name := f.running[uid]
	cause := f.takeProblems(name)
	if cause == "" {
		cause = f.ignoredManifest(name)
	}
	if cause == "" && hashUID.MatchString(string(uid)) {
		cause = "no valid manifest defines it"
	}
	if cause != "" {
		f.Findings = append(f.Findings, fmt.Sprintf("static pod %s STOPS: %s", cmp.Or(name, "with UID "+string(uid)), cause))
	}
}

// takeProblems removes the problems of a pod's manifest, and returns them as a cause, or "".
func (f *forecast) takeProblems(pod string) string {
	var causes []string
	f.problems = slices.DeleteFunc(f.problems, func(p manifest.Problem) bool {
		isOwn := f.concerns(p, pod)
		if isOwn {
			causes = append(causes, p.String())
		}
		return isOwn
	})
	if len(causes) == 0 {
		return ""
	}
	return "its manifest would be rejected: " + strings.Join(causes, "; ")
}

// ignoredManifest returns a cause if a file that is ignored for its name defines a pod, and otherwise "".
func (f *forecast) ignoredManifest(pod string) string {
	files := f.ignoredFilesOf(pod)
	if len(files) == 0 {
		return ""
	}
	file := files[0]
	f.problems = slices.DeleteFunc(f.problems, func(p manifest.Problem) bool { return p.File == file })
	if manifestdir.IsBackup(file) {
		return fmt.Sprintf("its manifest %s has the name of a backup: rename the file", file)
	}
	return fmt.Sprintf("its manifest %s does not end in .yaml, .yml or .json: pass --static-pod-files=all", file)
}

// ignoredFilesOf returns the files that define a pod, and are ignored for their names.
func (f *forecast) ignoredFilesOf(pod string) []string {
	var files []string
	for _, file := range f.ignored {
		data, _, err := regularfile.ReadAll(filepath.Join(f.static.cfg.Path, file), manifest.MaxFileSize)
		if err != nil {
			continue // The upstream kubelet cannot read it either.
		}
		definesPod := func(d manifest.Document) bool { return f.nameOf(d.Key.Namespace, d.Key.Name) == pod }
		if slices.ContainsFunc(manifest.New().Lenient().Parse(file, data).Documents, definesPod) {
			files = append(files, file)
		}
	}
	return files
}
