package apps

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// setInput regroups the applications.
func (c *Controller) setInput(in *input) {
	before := c.sorted()
	c.removed.recall(c.apps, in)
	old := match(c.apps, in)
	c.received = in
	c.input = deferMoves(in, old)
	c.apps = regroup(old, c.input)
	c.removed.remember(old, c.apps, c.input)
	c.handOverFirstChecks(before)
}

// match returns the applications that have records, by their names in new input. An application that the
// input lacks retains its name.
func match(old map[string]*application, in *input) map[string]*application {
	apps := map[string]*application{}
	left := maps.Clone(old)
	maps.DeleteFunc(left, func(_ string, a *application) bool { return a.Active == nil })
	names := slices.Sorted(maps.Keys(left))
	for _, rule := range []struct {
		matches func(*application, grouping.Application) bool
		isGuess bool
	}{{hasName, false}, {sharesObject, false}, {sharesFile, false}, {sharesResource, true}, {sharesPrograms, true}, {sharesChart, true}} {
		for _, source := range in.applications {
			if apps[source.Name] != nil {
				continue
			}
			if i := slices.IndexFunc(names, func(name string) bool { return rule.matches(left[name], source) }); i >= 0 {
				apps[source.Name] = left[names[i]]
				apps[source.Name].noteMatch(source, rule.isGuess)
				delete(left, names[i])
				names = slices.Delete(names, i, i+1)
			}
		}
	}

	return merged(left, apps)
}

// regroup returns the applications of new input, given the result of match. An applied document follows its
// file to another application, so a move changes no revision.
func regroup(old map[string]*application, in *input) map[string]*application {
	apps := map[string]*application{}
	left := maps.Clone(old)
	defined := map[manifest.Key]manifest.Document{}
	for _, source := range in.applications {
		delete(left, source.Name)
		a := cmp.Or(old[source.Name], newApplication(source.Name, &revision.Record{}))
		if a.forward != nil && !slices.EqualFunc(a.source.Documents, source.Documents, manifest.Document.Equal) {
			drop(&a.forward) // its problems would name the wrong lines
		}
		a.name = source.Name
		a.source = &source
		a.onInputChanged()
		apps[a.name] = a
		for _, d := range source.Documents {
			defined[d.Key] = d
		}
	}

	for _, name := range slices.Sorted(maps.Keys(old)) {
		a := old[name]
		for _, d := range a.documents() {
			if owner := apps[in.owners[d.Key]]; owner != nil && owner != a {
				owner.receive(d, a)
				if isRunner := rollout.IsWorkload(d.Key) || helmchart.IsChart(d); isRunner && left[name] != nil {
					owner.Merge(name, a.Record, time.Now())
				}
			}
		}
	}
	for _, a := range apps {
		a.relocate(in, defined)
	}

	for name, a := range left {
		a.name = name
		a.relocate(in, defined)
		a.source = nil
		a.dropChecks()
		a.invalidate()
		if a.Active != nil && (!in.prune || a.isPaused() || a.run == stopping) {
			apps[name] = a
		}
	}
	return apps
}

func hasName(a *application, source grouping.Application) bool { return a.name == source.Name }

func sharesObject(a *application, source grouping.Application) bool {
	return slices.ContainsFunc(a.documents(), func(d manifest.Document) bool {
		_, found := rollout.Find(source.Documents, d.Key)
		return found
	})
}

func sharesFile(a *application, source grouping.Application) bool {
	return filesOf(a.documents()).HasAny(filesOf(source.Documents).UnsortedList()...)
}

// sharesResource reports whether a source takes over a port, a host name or a claim of an application. It is
// then the application's next revision, even if it has renamed everything. A host directory does not count,
// because unrelated applications often share one, such as a media library.
func sharesResource(a *application, source grouping.Application) bool {
	return resourcesOf(slices.Concat(a.documents(), a.objects)).HasAny(resourcesOf(source.Documents).UnsortedList()...)
}

// sharesPrograms reports whether a source runs the same images as an application, with other data at the same paths.
// A rename by search and replace leaves nothing else in common, and would start them on new, empty volumes.
func sharesPrograms(a *application, source grouping.Application) bool {
	return datacheck.RenamesData(rollout.Edit{Before: a.documents(), After: source.Documents})
}

// sharesChart reports whether a source installs a chart of an application that has data. Most charts name their
// claims after the release, so a renamed release would start on new, empty claims.
func sharesChart(a *application, source grouping.Application) bool {
	return rollout.HasData(a.objects) && helmchart.ShareChart(a.documents(), source.Documents)
}

func resourcesOf(docs []manifest.Document) sets.Set[string] {
	var view control.Application
	describeObjects(&view, docs)
	resources := sets.New(slices.Concat(view.Hosts, view.Claims)...)
	for _, d := range docs {
		for _, port := range rollout.HostPortsOf(d) {
			resources.Insert(fmt.Sprint(":", port))
		}
	}
	return resources
}

func filesOf(docs []manifest.Document) sets.Set[string] {
	files := sets.New[string]()
	for _, d := range docs {
		files.Insert(d.File)
	}
	return files
}

// documents returns those of the active revision.
func (a *application) documents() []manifest.Document {
	if a.Active == nil {
		return nil
	}
	return a.Active.Documents
}

// receive adds an applied document of another application. Both are at rest.
func (a *application) receive(d manifest.Document, from *application) {
	if a.Active == nil {
		a.Apply(&revision.Revision{Commit: from.Active.Commit}, nil, time.Now())
		a.Accept()
	}
	copyDocument(a.Active, from.Active, d)
	a.Received = merged(a.Received, map[string]int{d.Key.String(): a.History[len(a.History)-1].Number})
	a.Restarts = merged(from.Restarts, a.Restarts)
	a.dropChecks()
	a.observeSoon()
}

// isAtRest reports whether the application has no state that a moved document would lose or disturb.
func (a *application) isAtRest() bool {
	return !a.isSuspended() && !a.Data.IsWatching() && a.Fallback == nil && a.Rollback == nil
}

// has reports whether a document is in the applied revision, its fallback, or the revision that was rolled back.
func (a *application) has(d manifest.Document) bool {
	revisions := []*revision.Revision{a.Active, a.Fallback}
	if a.Rollback != nil {
		revisions = append(revisions, a.Numbered(a.Rollback.Number))
	}
	matches := func(own manifest.Document) bool { return own.Key == d.Key || bytes.Equal(own.Written, d.Written) }
	return slices.ContainsFunc(revisions, func(r *revision.Revision) bool { return r != nil && slices.ContainsFunc(r.Documents, matches) })
}

// deferMoves returns the input without the moves from or to an application that is not at rest. records has
// all applications by their new names.
func deferMoves(in *input, records map[string]*application) *input {
	out := *in
	out.owners = maps.Clone(in.owners)
	sources := map[string]grouping.Application{}
	names := slices.Sorted(maps.Keys(records))
	for _, source := range in.applications {
		to := records[source.Name]
		// A source that is settling may turn out to be a renamed application, once the old file's removal counts.
		mayReceive := !source.Settling && (to == nil || to.isAtRest())
		for _, d := range source.Documents {
			if to == nil || !to.has(d) {
				for _, name := range names {
					if from := records[name]; (!mayReceive || !from.isAtRest()) && from.has(d) {
						out.owners[d.Key] = name
						out.deferred = true
					}
				}
			}

			owner := sources[out.owners[d.Key]]
			owner.Name = out.owners[d.Key]
			owner.Documents = append(owner.Documents, d)
			owner.Invalid = sets.List(sets.New(owner.Invalid...).Insert(source.Invalid...))
			owner.KeptBy = cmp.Or(owner.KeptBy, source.KeptBy)
			owner.Settling = owner.Settling || source.Settling
			sources[owner.Name] = owner
		}
	}

	out.applications = slices.SortedFunc(maps.Values(sources), func(a, b grouping.Application) int { return cmp.Compare(a.Name, b.Name) })
	return &out
}

// copyDocument adds a document of one revision to another, with its digests.
func copyDocument(to, from *revision.Revision, d manifest.Document) {
	to.Documents = append(rollout.Edit{Before: to.Documents, After: []manifest.Document{d}}.Removed(), d)
	to.Charts = chartsOf(to.Documents, merged(from.Charts, to.Charts))
	for _, image := range pinnableImages(d) {
		to.Pins = to.Pins.With(image, from.Pins.Get(image))
	}
}

// relocate drops the documents that other applications define, and gives the others their present positions.
func (a *application) relocate(in *input, defined map[manifest.Key]manifest.Document) {
	for _, r := range []*revision.Revision{a.Active, a.Fallback} {
		if r == nil {
			continue
		}

		var docs []manifest.Document
		for _, d := range r.Documents {
			source, isDefined := defined[d.Key]
			switch {
			case isDefined && in.owners[d.Key] != a.name:
				r.Pins = merged(r.Pins, nil)
				delete(r.Pins, revision.WorkloadID(d.Key))
				a.dropChecks()
				continue
			case isDefined && bytes.Equal(source.Written, d.Written):
				d = source // which also frees the copy
			case isDefined:
				d.File = source.File
			}
			docs = append(docs, d)
		}
		r.Documents = docs
		r.Charts = chartsOf(docs, r.Charts)
	}

	if a.Fallback != nil && len(a.Fallback.Documents) == 0 {
		a.Fallback = nil
	}
	if len(a.documents()) == 0 {
		a.Record = &revision.Record{}
		if a.run.mode() != "" {
			a.setRun(confirming)
		}
	}
}

// chartsOf returns the digests of those releases that have a document.
func chartsOf(docs []manifest.Document, digests map[string]string) map[string]string {
	found := map[string]string{}
	for _, d := range docs {
		if !helmchart.IsChart(d) {
			continue
		}
		release := helmchart.Release(d).String()
		if digest, ok := digests[release]; ok {
			found[release] = digest
		}
	}
	return found
}

// merged returns a new map with the entries of both maps. Those of second win.
func merged[M ~map[string]V, V any](first, second M) M {
	all := M{}
	maps.Copy(all, first)
	maps.Copy(all, second)
	return all
}
