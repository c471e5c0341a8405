package apps

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// regroup returns the applications of new input. A record follows its application through a rename, and an
// applied document follows its file to another application. So a move changes no revision.
func regroup(old map[string]*application, in *input) map[string]*application {
	apps := map[string]*application{}
	left := maps.Clone(old)
	for _, matches := range []func(*application, grouping.Application) bool{hasName, sharesObject, sharesFile} {
		for _, source := range in.applications {
			for _, name := range slices.Sorted(maps.Keys(left)) {
				if apps[source.Name] == nil && matches(left[name], source) {
					apps[source.Name] = left[name]
					delete(left, name)
				}
			}
		}
	}

	defined := map[manifest.Key]manifest.Document{}
	for _, source := range in.applications {
		a := cmp.Or(apps[source.Name], newApplication(source.Name, &revision.Record{}))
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
			}
		}
	}
	for _, a := range apps {
		a.relocate(in, defined)
	}

	for name, a := range left {
		a.relocate(in, defined)
		a.source = nil
		a.dropChecks()
		if !in.prune && a.Active != nil {
			apps[name] = a
			continue
		}
		for _, other := range apps {
			if other.Trial != nil {
				other.Trial.Forget(a.objects)
			}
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

// receive adds an applied document of another application. Its applied version also becomes part of the
// fallback, because only the other application's trial knows whether an older version may return.
func (a *application) receive(d manifest.Document, from *application) {
	if a.Active == nil {
		a.Apply(&revision.Revision{Commit: from.Active.Commit}, nil, time.Now())
		a.Accept()
		a.Mode = from.Mode
	}

	for _, r := range []*revision.Revision{a.Active, a.Fallback} {
		if r == nil {
			continue
		}
		r.Documents = append(rollout.Edit{Before: r.Documents, After: []manifest.Document{d}}.Removed(), d)
		r.Charts = chartsOf(r.Documents, merged(from.Active.Charts, r.Charts))
		for _, image := range serverImages(d) {
			r.Pins = r.Pins.With(image, from.Active.Pins.Get(image))
		}
	}
	a.Restarts = merged(from.Restarts, a.Restarts)
	a.dropChecks()
	a.observeSoon()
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

	if len(a.documents()) == 0 {
		a.Record = &revision.Record{}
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
