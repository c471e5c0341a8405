package dashboard

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// A scope is a namespace, with the files and applications that have an object in it.
type scope struct {
	namespace   string
	files, apps sets.Set[string]
	// charts are the HelmCharts of those applications, which may be in any namespace.
	charts sets.Set[health.Object]
}

func newScope(r *control.Report, namespace string) scope {
	s := scope{namespace, sets.New[string](), sets.New[string](), sets.New[health.Object]()}
	for _, source := range r.Sources {
		for _, o := range filter(source.Objects, s.hasSourceObject) {
			file, _ := splitPlace(o.Place)
			s.files.Insert(file)
		}
	}
	filesOfApps := sets.New[string]()
	for _, app := range r.Applications {
		if s.files.HasAny(app.Files...) || slices.ContainsFunc(appstatus.Objects(app), s.hasObject) {
			s.apps.Insert(app.Name)
			filesOfApps.Insert(app.Files...)
		}
	}
	for _, source := range r.Sources {
		for _, o := range source.Objects {
			if file, _ := splitPlace(o.Place); o.Kind == "HelmChart" && filesOfApps.Has(file) {
				s.charts.Insert(objectOf(o))
				s.files.Insert(file)
			}
		}
	}
	return s
}

func (s scope) hasObject(o health.Object) bool {
	return o.Namespace == s.namespace || s.charts.Has(o)
}

func (s scope) hasSourceObject(o control.SourceObject) bool { return s.hasObject(objectOf(o)) }

func objectOf(o control.SourceObject) health.Object {
	return health.Object{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name}
}

// hasClaim accepts a name of the form NAMESPACE/NAME.
func (s scope) hasClaim(name string) bool { return strings.HasPrefix(name, s.namespace+"/") }

// hasProblem includes the problems of the node and its host, which affect every namespace.
func (s scope) hasProblem(p health.Problem) bool {
	switch {
	case p.Object.Namespace != "":
		return s.hasObject(p.Object)
	case p.File != "":
		return s.files.Has(p.File)
	case p.Object.Kind == "Application":
		return s.apps.Has(p.Object.Name)
	default:
		return p.Object.Kind == "Node" || p.Object.Kind == "Host"
	}
}

// narrow removes from a status what the pages would show of other namespaces. It does not modify what status refers to.
func narrow(status statusapi.Status, namespace string) statusapi.Status {
	s := newScope(&status.Report, namespace)
	status.Problems = filter(status.Problems, s.hasProblem)
	status.Warnings = filter(status.Warnings, s.hasProblem)
	status.Past = filter(status.Past, func(p control.PastProblem) bool { return s.hasProblem(p.Problem) })
	status.Workloads = filter(status.Workloads, func(w control.Workload) bool { return w.Namespace == namespace })
	status.Services = filter(status.Services, func(v control.Service) bool { return v.Namespace == namespace })
	status.Downloads = filter(status.Downloads, func(d control.Download) bool { return s.apps.HasAny(d.Applications...) })
	status.Disks = filter(status.Disks, func(d lifecycle.Status) bool { return s.hasClaim(d.Claim) || s.hasClaim(d.Owner) })
	if status.Backups != nil {
		status.Backups = new(*status.Backups)
		status.Backups.Volumes = filter(status.Backups.Volumes, func(v control.VolumeBackup) bool { return s.hasClaim(v.Name) })
	}

	status.Summaries = filter(status.Summaries, func(app appstatus.Summary) bool { return s.apps.Has(app.Name) })
	status.Sources = slices.Clone(status.Sources)
	for i := range status.Sources {
		source := &status.Sources[i]
		source.Objects = filter(source.Objects, s.hasSourceObject)
		source.Problems = filter(source.Problems, s.hasProblem)
		source.Ignored = nil
		if repo := source.Repository; repo != nil && repo.Rejected != nil {
			source.Repository = new(*repo)
			source.Repository.Rejected = new(*repo.Rejected)
			source.Repository.Rejected.Problems = filter(repo.Rejected.Problems, s.hasProblem)
			source.Repository.Rejected.Reason = "the dashboard of all namespaces shows the cause"
		}
	}
	return status
}
