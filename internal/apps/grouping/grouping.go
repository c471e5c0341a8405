// Package grouping divides the documents of the manifest directory and the repository into applications.
//
// A unit is a directory's files, a kustomization, or one file at the top of a source. The rules are:
//
//  1. A unit with a workload or a HelmChart is an application.
//  2. A document with [Annotation] leaves its unit, and so does each of several HelmCharts. It takes along
//     the documents of the unit that serve only it.
//  3. Any other unit joins the application that it serves, if there is exactly one.
//  4. A HelmChartConfig is with its chart.
//
// All functions are pure.
package grouping

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

// An Application is a group of documents that changes as a whole.
type Application struct {
	// Name is unique, and has only lower-case letters, digits and dashes.
	Name string
	// Documents are in the order of the set. There is at least one.
	Documents []manifest.Document
	// StaticPods are the static pods of a unit whose other documents are all in this application.
	StaticPods []manifest.Key
	// Invalid lists the invalid files that hold the application.
	Invalid []string
	// KeptBy is an invalid file to which a removed document of the application may have moved, or "".
	KeptBy string
	// Settling is set for a few seconds at most, while a change may be incomplete.
	Settling bool
}

const (
	helmGroup  = "helm.cattle.io"
	chartKind  = "HelmChart"
	configKind = "HelmChartConfig"
)

// A member is a document that is being grouped.
type member struct {
	manifest.Document
	unit   *unit
	serves []*member
	app    string // empty until it is decided
}

func (m *member) isChart() bool    { return m.Key.Group == helmGroup && m.Key.Kind == chartKind }
func (m *member) isConfig() bool   { return m.Key.Group == helmGroup && m.Key.Kind == configKind }
func (m *member) isWorkload() bool { return isWorkloadKind(m.Key.Kind) }

// isWorkloadKind excludes Jobs and CronJobs, which often migrate or back up the data of an application.
func isWorkloadKind(kind string) bool {
	return slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController"}, kind)
}

func isStaticPod(key manifest.Key) bool { return key.Group == "" && key.Kind == "Pod" }

type unit struct {
	path    string
	members []*member
	divided bool // by rule 2
}

// A layout has the members of a set, and their units.
type layout struct {
	roots   []string
	members []*member
	units   []*unit
}

// Group returns the applications of a set, sorted by name. Each document other than a static pod is in
// exactly one.
func Group(set manifestdir.Set) []Application {
	l := newLayout(set)
	link(l.members)
	l.placeWorkloads()
	l.placeSupporting()
	l.placeUnits(func(m *member) bool { return m.Key.Group == "batch" })
	l.placeSupporting()
	l.placeUnits(func(*member) bool { return true })

	apps := map[string]*Application{}
	for _, m := range l.members {
		if apps[m.app] == nil {
			apps[m.app] = &Application{Name: m.app}
		}
		apps[m.app].Documents = append(apps[m.app].Documents, m.Document)
	}
	for _, d := range set.Documents {
		if !isStaticPod(d.Key) {
			continue
		}
		if app := apps[only(applicationsOf(l.inUnitOf(d.File)))]; app != nil {
			app.StaticPods = append(app.StaticPods, d.Key)
		}
	}
	for _, f := range set.Invalid {
		for _, name := range applicationsOf(l.heldBy(f)) {
			apps[name].Invalid = append(apps[name].Invalid, f.File)
		}
		for _, m := range l.members {
			if m.File != f.File && slices.Contains(f.Retains, m.Key) {
				apps[m.app].KeptBy = f.File
			}
		}
	}
	for _, file := range set.Settling {
		for _, m := range l.inUnitOf(file) {
			apps[m.app].Settling = true
		}
	}

	var sorted []Application
	for _, name := range slices.Sorted(maps.Keys(apps)) {
		sorted = append(sorted, *apps[name])
	}
	return sorted
}

func newLayout(set manifestdir.Set) *layout {
	l := &layout{roots: set.Roots}
	units := map[string]*unit{}
	for _, d := range set.Documents {
		if isStaticPod(d.Key) {
			continue
		}
		name := l.unitPath(d.File)
		if units[name] == nil {
			units[name] = &unit{path: name}
			l.units = append(l.units, units[name])
		}
		m := &member{Document: d, unit: units[name]}
		m.unit.members = append(m.unit.members, m)
		l.members = append(l.members, m)
	}
	return l
}

// unitPath returns the path of a file's unit: its directory, or the file itself.
func (l *layout) unitPath(file string) string {
	name := strings.TrimPrefix(file, manifestdir.RevisionPrefix)
	source := strings.TrimSuffix(file, name)
	dir := path.Dir(name)
	switch {
	case manifestdir.IsKustomization(file):
		return source + dir
	case dir == ".", slices.Contains(l.roots, source+dir):
		return file
	default:
		return source + dir
	}
}

func (l *layout) inUnitOf(file string) []*member {
	name := l.unitPath(file)
	return filter(l.members, func(m *member) bool { return m.unit.path == name })
}

// placeWorkloads applies rule 1, and moves the documents that leave their unit by rule 2.
func (l *layout) placeWorkloads() {
	var drafts []*draft
	for _, u := range l.units {
		for _, m := range u.members {
			if name := m.Meta().GetAnnotations()[Annotation]; name != "" && !m.isConfig() {
				m.app = sanitize(name) // a restored document has not been checked
				u.divided = true
			}
		}
		rest := undecided(u.members)
		charts := filter(rest, (*member).isChart)
		workloads := filter(rest, (*member).isWorkload)
		u.divided = u.divided || len(charts) > 1

		if len(charts) == 1 && len(workloads) > 0 {
			workloads = append(workloads, charts...)
			charts = nil
		}
		if len(workloads) > 0 {
			drafts = append(drafts, &draft{words: pathWords(u.path), members: workloads})
		}
		for _, chart := range charts {
			drafts = append(drafts, &draft{words: []string{sanitize(namespaceOf(chart.Key)), sanitize(chart.Key.Name)}, members: []*member{chart}})
		}
	}
	assignNames(drafts)

	for _, u := range l.units {
		if !u.divided {
			place(u.members, only(applicationsOf(u.members)))
		}
	}
	for _, config := range filter(l.members, (*member).isConfig) {
		for _, chart := range filter(config.serves, (*member).isChart) {
			config.app = chart.app
		}
	}
}

// placeSupporting places the documents that serve one application. It decides on all before it places any, so
// their order does not matter.
func (l *layout) placeSupporting() {
	decisions := map[*member]string{}
	for _, u := range l.units {
		rest := undecided(u.members)
		app := only(served(u.members))
		for _, m := range rest {
			if u.divided {
				app = u.choose(m)
			}
			decisions[m] = app
		}
	}
	for m, app := range decisions {
		m.app = app
	}
}

// placeUnits makes an application of the rest of each unit in which a member matches. It never renames an
// existing application: a unit of the same name joins it.
func (l *layout) placeUnits(match func(*member) bool) {
	var drafts []*draft
	for _, u := range l.units {
		if rest := undecided(u.members); slices.ContainsFunc(rest, match) {
			drafts = append(drafts, &draft{words: pathWords(u.path), members: rest})
		}
	}
	assignNames(drafts)
}

// choose returns the application of a document in a divided unit, or "".
func (u *unit) choose(m *member) string {
	if app := only(served([]*member{m})); app != "" {
		return app
	}
	runners := filter(u.members, func(o *member) bool { return o.isChart() || o.isWorkload() })
	if app := only(applicationsOf(filter(runners, func(o *member) bool { return o.File == m.File }))); app != "" {
		return app
	}
	return only(applicationsOf(runners))
}

// served returns the applications that members serve, directly or through undecided documents.
func served(members []*member) []string {
	seen := map[*member]bool{}
	var visit func([]*member)
	visit = func(members []*member) {
		for _, m := range members {
			if seen[m] {
				continue
			}
			seen[m] = true
			if m.app == "" {
				visit(m.serves)
			}
		}
	}
	visit(members)
	return applicationsOf(slices.Collect(maps.Keys(seen)))
}

// heldBy returns members of each application that an invalid file holds.
func (l *layout) heldBy(f manifestdir.InvalidFile) []*member {
	held := filter(l.members, func(m *member) bool { return slices.Contains(f.Retains, m.Key) })
	if len(held) == 0 && !slices.ContainsFunc(f.Kinds, func(kind string) bool { return kind != "Pod" }) {
		return nil // a static pod, or no manifest
	}

	// A misspelled HelmChartConfig is a custom resource of an unknown kind.
	mayBeConfig := slices.ContainsFunc(f.Kinds, func(kind string) bool {
		return kind == manifestdir.AnyKind || kind != chartKind && strings.HasPrefix(strings.ToLower(kind), "helmchart")
	})
	named := filter(l.members, func(m *member) bool { return slices.Contains(f.Names, m.Key.Name) })
	if mayBeConfig {
		held = append(held, filter(named, (*member).isChart)...)
	}

	neighbours := l.inUnitOf(f.File)
	own := filter(neighbours, func(m *member) bool { return m.File == f.File })
	switch {
	case len(own) > 0:
		return append(held, own...)
	case len(applicationsOf(neighbours)) == 1:
		return append(held, neighbours...)
	case slices.ContainsFunc(f.Kinds, isWorkloadKind), slices.Contains(f.Kinds, chartKind):
		return append(held, filter(neighbours, (*member).isWorkload)...)
	case len(applicationsOf(named)) == 1: // a new file that probably serves that application
		return append(held, named...)
	default:
		return held
	}
}

// applicationsOf returns the distinct applications of the members that have been placed.
func applicationsOf(members []*member) []string {
	var names []string
	for _, m := range members {
		if m.app != "" && !slices.Contains(names, m.app) {
			names = append(names, m.app)
		}
	}
	return names
}

// only returns "" unless there is exactly one name.
func only(names []string) string {
	if len(names) != 1 {
		return ""
	}
	return names[0]
}

func place(members []*member, app string) {
	for _, m := range members {
		m.app = app
	}
}

func undecided(members []*member) []*member {
	return filter(members, func(m *member) bool { return m.app == "" })
}

func filter(members []*member, match func(*member) bool) []*member {
	var matches []*member
	for _, m := range members {
		if match(m) {
			matches = append(matches, m)
		}
	}
	return matches
}
