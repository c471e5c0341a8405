package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// A sourceView shows one source of objects, such as the manifest directory.
type sourceView struct {
	control.Source
	Title  string
	Status state
	// Files lists the files with problems first.
	Files []*manifestFile
}

// A manifestFile is a file, what is applied from it, and its problems.
type manifestFile struct {
	Name     string
	Status   state
	Objects  []manifestObject
	Problems []health.Problem
}

type manifestObject struct {
	control.SourceObject
	Line string
}

// sources returns no views unless the API is a standalone node's.
func (*cluster) sources(_ context.Context, p *page) any {
	titles := map[string]string{
		staticpod.SourceFile: "Manifest directory",
		control.SourceGit:    "Manifest repository",
		staticpod.SourceHTTP: "Manifest URL",
		staticpod.SourceAPI:  "API",
	}
	var views []sourceView
	for _, s := range p.status.Sources {
		v := sourceView{Source: s, Title: cmp.Or(titles[s.Name], s.Name), Status: state{good, string(s.State)}}
		var problems []health.Problem
		if s.Name != staticpod.SourceAPI {
			v.Files, problems = manifestFiles(s, &p.status.Report)
		}
		switch {
		case s.State != control.SourceOK:
			v.Status.Level = bad
		case s.Repository != nil && s.Repository.Rejected != nil:
			v.Status = state{bad, "commit rejected"}
		case len(problems) > 0: // "ok" only means that the source can be read
			v.Status = countProblems(problems)
		}
		views = append(views, v)
	}
	return views
}

// manifestFiles returns a source's files, the worst first, and the problems that the report places in them.
func manifestFiles(source control.Source, r *control.Report) (_ []*manifestFile, problems []health.Problem) {
	byName := map[string]*manifestFile{}
	file := func(name string) *manifestFile {
		name = cmp.Or(name, source.Place)
		if byName[name] == nil {
			byName[name] = &manifestFile{Name: name, Status: state{good, "Applied"}}
		}
		return byName[name]
	}
	for _, o := range source.Objects {
		f := file(o.File())
		f.Objects = append(f.Objects, manifestObject{o, strings.TrimPrefix(o.Place, o.File()+":")})
	}
	for _, p := range source.Problems {
		file(p.File) // An invalid file may have no objects.
	}

	// An application changes as a whole, so its state holds for each of its files.
	for _, app := range r.Applications {
		for _, name := range app.Files {
			if f := byName[name]; f != nil && app.State != appstatus.Good {
				f.Status = state{applicationLevel(app.State), app.State}
			}
		}
	}
	for _, p := range problemsOf(r) {
		if byName[p.File] != nil || p.File == "" && p.Source == source.Name {
			problems = append(problems, p)
			f := file(p.File)
			f.Problems = append(f.Problems, p)
			f.Status = countProblems(f.Problems)
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *manifestFile) int {
		return cmp.Or(b.Status.Level.severity()-a.Status.Level.severity(), cmp.Compare(a.Name, b.Name))
	}), problems
}

// countProblems returns the number of errors, or else of warnings.
func countProblems(problems []health.Problem) state {
	if errors, _ := health.Split(problems); len(errors) > 0 {
		return state{bad, plural(len(errors), "error")}
	}
	return state{warning, plural(len(problems), "warning")}
}
