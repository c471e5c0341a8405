package statusapi

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

const (
	// withheld replaces a cause that a namespace may not see, and askOwner replaces its remedy.
	withheld = "the cause concerns another namespace or the host"
	askOwner = `ask the node's owner, who sees the details in "holdfast status"`
)

// InNamespace returns the report of one namespace, which has nothing of another namespace or of the host:
//
//   - The objects of the namespace are included, with their problems.
//   - An application or file is "own" if all of its objects are in the namespace. It is included with its problems.
//   - An application that also has objects elsewhere is "shared". Only its name, its state and its objects in the
//     namespace are included. If its change has failed, a problem without a cause says so.
//   - Of the node, only the kinds of outage that every namespace suffers are included.
//   - A message is cut where it begins to name anything else (foreign.go).
//
// The result is built field by field, so that a new field of a report stays private until it is added here.
func InNamespace(r *control.Report, namespace string) control.Report {
	s := newScope(r, namespace)
	out := control.Report{
		Node: r.Node, Namespace: namespace, Version: r.Version, Ready: r.Ready, Stopping: r.Stopping,
		Components: []control.Component{}, Images: []control.Image{},
		Applications: s.applications(r.Applications),
		Downloads:    s.downloads(r.Downloads),
		Sources:      convert(r.Sources, s.source),
		Pods:         convert(r.Pods, s.pod),
		Workloads:    convert(r.Workloads, s.workload),
		Services:     keep(r.Services, func(v control.Service) bool { return v.Namespace == namespace }),
		Problems:     s.problems(r.Problems),
		Warnings:     s.problems(r.Warnings),
		Silenced:     s.problems(r.Silenced),
		Past:         convert(r.Past, s.past),
	}
	if r.Backups != nil {
		out.Backups = &control.Backups{Volumes: convert(r.Backups.Volumes, s.backup)}
	}
	return out
}

// A scope decides what one namespace sees of a report.
type scope struct {
	namespace string
	// apps are the own and the shared applications.
	apps    map[string]control.Application
	ownApps sets.Set[string]
	// files are the own files, the files of own applications, and the other files with an object in the namespace.
	files, ownFiles sets.Set[string]
	// charts are the HelmCharts of the own files. A HelmChart's namespace need not be that of its release.
	charts  sets.Set[health.Object]
	foreign foreignNames
}

func newScope(r *control.Report, namespace string) *scope {
	s := &scope{
		namespace: namespace, apps: map[string]control.Application{},
		ownApps: sets.New[string](), files: sets.New[string](), charts: sets.New[health.Object](),
	}
	usedElsewhere := sets.New[string]()
	for _, app := range r.Applications {
		if slices.Contains(app.Namespaces, namespace) {
			s.apps[app.Name] = app
		}
		if slices.Equal(app.Namespaces, []string{namespace}) {
			s.ownApps.Insert(app.Name)
			s.files.Insert(app.Files...)
		} else {
			usedElsewhere.Insert(app.Files...)
		}
	}

	var charts []control.SourceObject
	for _, source := range r.Sources {
		for _, o := range source.Objects {
			switch {
			case isChart(o.Kind):
				charts = append(charts, o)
			case o.Namespace == namespace:
				s.files.Insert(o.File())
			case o.Namespace != "":
				usedElsewhere.Insert(o.File())
			}
		}
	}

	s.foreign = newForeignNames(r, s, usedElsewhere)
	s.files = sets.New(keep(sets.List(s.files), func(file string) bool { return file != "" && !s.foreign.isPlace(file) })...)
	s.ownFiles = s.files.Difference(usedElsewhere)
	for _, o := range charts {
		if s.ownFiles.Has(o.File()) {
			s.charts.Insert(o.Object())
		}
	}
	return s
}

// isChart reports whether a kind is HelmChart or HelmChartConfig.
func isChart(kind string) bool { return strings.HasPrefix(kind, "HelmChart") }

func (s *scope) hasObject(o health.Object) bool {
	switch {
	case isChart(o.Kind):
		return s.charts.Has(o)
	case o == control.ApplicationObject(o.Name):
		return s.ownApps.Has(o.Name)
	default:
		return o.Namespace == s.namespace || o == health.Object{Kind: "Namespace", Name: s.namespace}
	}
}

// hasClaim accepts a name of the form NAMESPACE/NAME.
func (s *scope) hasClaim(name string) bool { return strings.HasPrefix(name, s.namespace+"/") }

func (s *scope) applications(all []control.Application) []control.Application {
	return convert(all, s.application)
}

func (s *scope) application(app control.Application) (control.Application, bool) {
	out := control.Application{
		Name: app.Name, State: app.State, Revision: app.Revision, LastGood: app.LastGood, Namespaces: []string{s.namespace},
		Pending: app.Pending, Stopped: app.Stopped, Starting: app.Starting, AwaitsData: app.AwaitsData, PausedByOwner: app.PausedByOwner,
		Files:            keep(app.Files, s.files.Has),
		Workloads:        keep(app.Workloads, s.hasObject),
		Services:         keep(app.Services, s.hasObject),
		StaticPods:       keep(app.StaticPods, s.hasObject),
		StoppedWorkloads: keep(app.StoppedWorkloads, s.hasObject),
		StoppedServices:  keep(app.StoppedServices, s.hasObject),
		Claims:           keep(app.Claims, s.hasClaim),
	}
	isOwn := s.ownApps.Has(app.Name)
	if isOwn {
		out.Message, out.Hosts, out.DesiredImages = s.cut(app.Message), app.Hosts, app.DesiredImages
	}
	for _, r := range app.History {
		revision := control.Revision{Number: r.Number, Time: r.Time, Commit: r.Commit, Outcome: r.Outcome}
		if isOwn {
			revision.Images, revision.Message = r.Images, s.cut(r.Message)
		}
		out.History = append(out.History, revision)
	}
	return out, slices.Contains(app.Namespaces, s.namespace)
}

func (s *scope) downloads(all control.Downloads) control.Downloads {
	return convert(all, func(d control.Download) (control.Download, bool) {
		d.Applications = keep(d.Applications, s.ownApps.Has)
		return d, len(d.Applications) > 0
	})
}

func (s *scope) pod(p control.Pod) (control.Pod, bool) {
	if p.Namespace != s.namespace {
		return control.Pod{}, false
	}
	p.Message = s.cut(p.Message)
	return p, true
}

func (s *scope) workload(w control.Workload) (control.Workload, bool) {
	if w.Namespace != s.namespace {
		return control.Workload{}, false
	}
	w.Message = s.cutPaths(w.Message) // The message may be that of a claim.
	return w, true
}

func (s *scope) backup(v control.VolumeBackup) (control.VolumeBackup, bool) {
	return control.VolumeBackup{Name: v.Name, Mode: v.Mode, Last: v.Last}, s.hasClaim(v.Name)
}

// source omits a source that gives the namespace nothing.
func (s *scope) source(source control.Source) (control.Source, bool) {
	out := control.Source{
		Name: source.Name, State: source.State, LastGood: source.LastGood, Since: source.Since,
		Problems: convert(source.Problems, s.ownProblem),
		Objects: convert(source.Objects, func(o control.SourceObject) (control.SourceObject, bool) {
			if !s.files.Has(o.File()) {
				o.Place = ""
			}
			return o, s.hasObject(o.Object())
		}),
	}
	if source.Message != "" {
		out.Message = withheld
	}
	if r := source.Repository; r != nil {
		out.Repository = &control.Repository{Ref: r.Ref, Paths: []string{}, Applied: s.commit(r.Applied), Rejected: s.commit(r.Rejected)}
	}
	return out, len(out.Objects) > 0 || s.hasApplicationIn(source.Name)
}

func (s *scope) hasApplicationIn(source string) bool {
	return len(appstatus.InSource(slices.Collect(maps.Values(s.apps)), source)) > 0
}

func (s *scope) commit(c *control.Commit) *control.Commit {
	if c == nil {
		return nil
	}
	out := &control.Commit{Name: c.Name, Since: c.Since, Problems: convert(c.Problems, s.ownProblem)}
	if c.Reason != "" {
		out.Reason = "only the node's owner sees all causes"
	}
	return out
}

func (s *scope) past(p control.PastProblem) (_ control.PastProblem, ok bool) {
	p.Problem, ok = s.ownProblem(p.Problem)
	return p, ok
}

// problems returns the namespace's own problems, and a substitute for each other kind of problem that affects it.
func (s *scope) problems(all []health.Problem) []health.Problem {
	out := []health.Problem{}
	substituted := sets.New[health.Key]()
	for _, p := range all {
		if own, ok := s.ownProblem(p); ok {
			out = append(out, own)
			continue
		}
		for object, message := range s.substitutes(p) {
			q := health.Problem{Code: p.Code, Severity: p.Severity, Object: object, Message: message, Hint: askOwner, Since: p.Since, Silenced: p.Silenced}
			if !substituted.Has(q.Key()) {
				substituted.Insert(q.Key())
				out = append(out, q)
			}
		}
	}
	health.Sort(out)
	return out
}

// ownProblem returns a problem of the namespace's objects, applications or files. It omits the manifest's line,
// because an invalid document may be meant for any namespace.
func (s *scope) ownProblem(p health.Problem) (_ health.Problem, ok bool) {
	isOwn := s.hasObject(p.Object) && (p.File == "" || s.files.Has(p.File))
	if p.Object == (health.Object{}) {
		isOwn = s.ownFiles.Has(p.File)
	}
	if !isOwn {
		return health.Problem{}, false
	}

	cut := s.cut
	if p.Object.Kind == "PersistentVolumeClaim" {
		cut = s.cutPaths
	}
	out := health.Problem{
		Code: p.Code, Severity: p.Severity, File: p.File, Line: p.Line, Column: p.Column, Reason: p.Reason, Object: p.Object,
		Field: cut(p.Field), Message: cut(p.Message), Hint: p.Hint, Since: p.Since, Silenced: p.Silenced, Source: p.Source,
	}
	if cut(p.Origin.File) == p.Origin.File {
		out.Origin = p.Origin
	}
	if out.Message != p.Message || s.cutPaths(string(p.Hint)) != string(p.Hint) {
		out.Hint = askOwner
	}
	if out.Message == p.Message { // Otherwise the pod may be that of another namespace.
		out.Pod, out.Log = p.Pod, p.Log
	}
	return out, true
}

// substitutes returns a message for each object through which a problem that is not its own affects the namespace.
func (s *scope) substitutes(p health.Problem) map[health.Object]string {
	isOfNode := (p.Object.Kind == "Node" || p.Object.Kind == "Host") && !strings.HasPrefix(p.Field, "/")
	if message := outage(p.Code); isOfNode && message != "" {
		return map[health.Object]string{p.Object: message}
	}

	messages := map[health.Object]string{}
	for name, app := range s.apps {
		object := control.ApplicationObject(name)
		isAboutChange := p.Object == object || slices.Contains(app.Files, p.File)
		if p.IsError() && isAboutChange && appstatus.ChangeFailed(app) {
			messages[object] = "the change does not work, and " + withheld
		}
	}
	return messages
}

// outage describes a problem of the node that every namespace suffers. It returns "" for any other code.
func outage(code health.Code) string {
	switch code {
	case health.StatusIncomplete:
		return "the node cannot check the workloads at the moment"
	case health.RuntimeDown, health.NodeNotReady:
		return "the node cannot run pods"
	case health.ResourcePressure:
		return "the node is short of memory, disk space or process IDs"
	case health.StoreFull, health.StoreDiskFull:
		return "the API cannot store new objects"
	case health.PodNetworkFailed, health.PodNetworkBlocked, health.ServiceRulesFailed, health.DNSDown, health.DNSForwardingFailing:
		return "a part of the pods' network does not work"
	case health.BackupFailed, health.BackupOverdue:
		return "the node's last backup has not succeeded"
	default:
		return ""
	}
}

// convert returns the results of f that it accepts. It never returns nil, so that an empty result is a list in JSON.
func convert[T any](all []T, f func(T) (T, bool)) []T {
	out := []T{}
	for _, v := range all {
		if converted, ok := f(v); ok {
			out = append(out, converted)
		}
	}
	return out
}

func keep[T any](all []T, accept func(T) bool) []T {
	return convert(all, func(v T) (T, bool) { return v, accept(v) })
}
