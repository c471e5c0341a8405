// Package appstatus divides a node's report among its applications, for the commands and the dashboard.
//
// Everything here is a pure function.
package appstatus

import (
	"path"
	"slices"
	"strings"
	"sync"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Details is an application with its share of a report. Its JSON keys are a public interface.
type Details struct {
	Application control.Application    `json:"application"`
	Workloads   []control.Workload     `json:"workloads"`
	Services    []control.Service      `json:"services"`
	Pods        []control.Pod          `json:"pods"`
	Downloads   control.Downloads      `json:"downloads,omitempty"`
	Backups     []control.VolumeBackup `json:"backups,omitempty"`
	Problems    []health.Problem       `json:"faults"`
	Warnings    []health.Problem       `json:"warnings,omitempty"`
	Silenced    []health.Problem       `json:"silenced,omitempty"`
	// Ignored are the YAML and JSON files that are not applied, in the directories that the application has to itself.
	Ignored []control.IgnoredFile `json:"ignored,omitempty"`

	// staticPods are the application's static pods, under the names that the kubelet gives them.
	staticPods     []health.Object
	mayOmitBackups bool
}

// Of returns what a report says about an application.
func Of(r *control.Report, app control.Application) Details {
	objects := objectsOf(r, app)
	var staticPods []health.Object
	for _, pod := range app.StaticPods {
		pod.Name = staticpod.Name(pod.Name, r.Node)
		staticPods = append(staticPods, pod)
		objects[pod] = true
	}
	concerns := func(p health.Problem) bool {
		// A rollback belongs to the application whose file was edited. Its object is the workload that
		// failed, which may be another application's and has problems of its own if it still fails.
		isFileRollback := p.Code == health.RolledBack && p.File != ""
		isOfHostVolume := p.Object.Kind == "Host" && slices.Contains(volumesOf(app), p.Field)
		return slices.Contains(app.Files, p.File) || (objects[p.Object] && !isFileRollback) || isOfHostVolume
	}
	d := Details{
		Application: app,
		Workloads:   filter(r.Workloads, func(w control.Workload) bool { return objects[w.Object()] }),
		Services:    filter(r.Services, func(s control.Service) bool { return objects[serviceRef(s)] }),
		Pods:        filter(r.Pods, func(p control.Pod) bool { return objects[p.Workload] || slices.Contains(staticPods, podRef(p)) }),
		Downloads:   r.Downloads.For(app.Name),
		Problems:    filter(r.Problems, concerns),
		Warnings:    filter(r.Warnings, concerns),
		Silenced:    filter(r.Silenced, concerns),
		Ignored:     ignoredFilesOf(r, app),
		staticPods:  staticPods,
	}
	if r.Backups != nil {
		d.Backups = backupsOf(app, r.Backups.Volumes)
		d.mayOmitBackups = !r.Ready || r.Incomplete() != nil // The backups of claims are listed only if the API responds.
	}
	return d
}

// ignoredFilesOf returns [Details.Ignored].
func ignoredFilesOf(r *control.Report, app control.Application) (ignored []control.IgnoredFile) {
	dirs := sync.OnceValue(func() []string { return ownDirectories(r, app) })
	for _, source := range r.Sources {
		for _, f := range source.Ignored {
			isAbove := func(dir string) bool { return fspath.Below(f.File, dir) }
			if slices.Contains([]string{".yaml", ".yml", ".json"}, path.Ext(f.File)) && slices.ContainsFunc(dirs(), isAbove) {
				ignored = append(ignored, f)
			}
		}
	}
	return ignored
}

// ownDirectories returns the directories of an application's files, apart from the top of a source, and those that
// have a file of another application.
func ownDirectories(r *control.Report, app control.Application) (dirs []string) {
	for _, file := range app.Files {
		dir := path.Dir(file)
		shares := func(other control.Application) bool {
			return other.Name != app.Name && slices.ContainsFunc(other.Files, func(f string) bool { return fspath.Below(f, dir) })
		}
		if dir != "." && !slices.Contains(dirs, dir) && !slices.ContainsFunc(r.Applications, shares) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// objectsOf returns the application itself, the objects that it lists, and those that its files define.
func objectsOf(r *control.Report, app control.Application) map[health.Object]bool {
	objects := map[health.Object]bool{control.ApplicationObject(app.Name): true}
	for _, o := range Objects(app) {
		objects[o] = true
	}
	for _, source := range r.Sources {
		for _, o := range source.Objects {
			if slices.ContainsFunc(app.Files, func(file string) bool { return strings.HasPrefix(o.Place, file+":") }) {
				objects[health.Object{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name}] = true
			}
		}
	}

	// Applications may share a file, such as a kustomization at the top of a source.
	for _, other := range r.Applications {
		if other.Name != app.Name {
			for _, o := range slices.Concat(other.Workloads, other.Services) {
				delete(objects, o)
			}
		}
	}
	return objects
}

// Objects returns the workloads, Services and claims of an application.
func Objects(app control.Application) []health.Object {
	objects := slices.Concat(app.Workloads, app.Services)
	for _, claim := range app.Claims {
		objects = append(objects, health.ParseObject("PersistentVolumeClaim "+claim))
	}
	return objects
}

// Unowned returns the workloads and Services that belong to no application, and the pods that belong to
// none of the report's workloads.
func Unowned(r *control.Report) ([]control.Workload, []control.Service, []control.Pod) {
	owned := map[health.Object]bool{}
	for _, app := range r.Applications {
		for _, o := range Objects(app) {
			owned[o] = true
		}
	}
	listed := map[health.Object]bool{}
	for _, w := range r.Workloads {
		listed[w.Object()] = true
	}

	return filter(r.Workloads, func(w control.Workload) bool { return !owned[w.Object()] }),
		filter(r.Services, func(s control.Service) bool { return !owned[serviceRef(s)] }),
		filter(r.Pods, func(p control.Pod) bool { return !listed[p.Workload] })
}

// InSource returns the applications that have a file in the named source.
func InSource(apps []control.Application, source string) []control.Application {
	return filter(apps, func(app control.Application) bool {
		return slices.ContainsFunc(app.Files, func(file string) bool { return sourceOf(file) == source })
	})
}

func sourceOf(file string) string {
	if strings.HasPrefix(file, control.SourceGit+":") {
		return control.SourceGit
	}
	return "file"
}

// ChangeFailed reports whether the latest change of an application is known not to run as it is written.
func ChangeFailed(app control.Application) bool {
	if app.State == Held {
		return !app.Pending
	}
	return app.State == Failed || app.State == RollingBack || app.State == RolledBack
}

// Suspended reports whether the owner has stopped or paused an application.
func Suspended(app control.Application) bool { return app.Stopped || app.State == Paused }

// Unready returns the Deployments, StatefulSets and DaemonSets that are missing, lack ready pods, or still
// replace their pods, and the static pods that are not ready.
func (d Details) Unready() []health.Object {
	_, unreadyPods := d.staticPodStates()
	workloads := filter(d.Application.Workloads, func(o health.Object) bool {
		return !isBatch(o.Kind) && !slices.ContainsFunc(d.Workloads, func(w control.Workload) bool {
			return w.Object() == o && (w.State == control.WorkloadReady || w.State == control.WorkloadPaused)
		})
	})
	return append(workloads, unreadyPods...)
}

// staticPodStates sorts the static pods by their readiness. It omits those that have ended, like the pods of Jobs.
func (d Details) staticPodStates() (ready, unready []health.Object) {
	for _, object := range d.staticPods {
		var pod control.Pod
		if i := slices.IndexFunc(d.Pods, func(p control.Pod) bool { return podRef(p) == object }); i >= 0 {
			pod = d.Pods[i]
		}
		switch phase := v1.PodPhase(pod.Phase); {
		case phase == v1.PodSucceeded, phase == v1.PodFailed:
		case phase == v1.PodRunning && pod.Ready == pod.Total:
			ready = append(ready, object)
		default:
			unready = append(unready, object)
		}
	}
	return ready, unready
}

func podRef(p control.Pod) health.Object { return health.Pod(p.Namespace, p.Name) }

func isBatch(kind string) bool { return kind == "Job" || kind == "CronJob" }

func serviceRef(s control.Service) health.Object {
	return health.Object{Kind: "Service", Namespace: s.Namespace, Name: s.Name}
}

// filter never returns nil, so that an empty result is a list in JSON.
func filter[T any](all []T, keep func(T) bool) []T {
	kept := []T{}
	for _, v := range all {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}
