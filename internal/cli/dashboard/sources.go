package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
)

// A sourceView shows one source of objects, such as the manifest directory.
type sourceView struct {
	control.Source
	Title  string
	Status state
	// Files lists the files with problems first.
	Files []*manifestFile
}

// A manifestFile is a file, what is applied from it, and its errors.
type manifestFile struct {
	Name     string
	Objects  []manifestObject
	Problems []health.Problem
}

type manifestObject struct {
	control.SourceObject
	Line string
}

// sources returns nil unless the API is a standalone node's.
func (c *cluster) sources(ctx context.Context, p *page) any {
	status := c.standaloneStatus(ctx, p)
	if status == nil {
		return nil
	}
	return sourceViews(status)
}

func sourceViews(status *statusapi.Status) []sourceView {
	titles := map[string]string{
		staticpod.SourceFile: "Manifest directory",
		control.SourceGit:    "Manifest repository",
		staticpod.SourceHTTP: "Manifest URL",
		staticpod.SourceAPI:  "API",
	}
	views := make([]sourceView, len(status.Sources))
	for i, s := range status.Sources {
		views[i] = sourceView{Source: s, Title: cmp.Or(titles[s.Name], s.Name), Status: state{good, string(s.State)}}
		var problems []health.Problem
		if s.Name != staticpod.SourceAPI {
			problems = problemsOf(s, status)
			views[i].Files = manifestFiles(s, problems)
		}
		switch {
		case s.State != control.SourceOK:
			views[i].Status.Level = bad
		case s.Repository != nil && s.Repository.Rejected != nil:
			views[i].Status = state{bad, "commit rejected"}
		case len(problems) > 0: // "ok" only means that the source can be read
			views[i].Status = state{bad, plural(len(problems), "error")}
		}
	}
	return views
}

// problemsOf returns a source's problems. The manifest directory and the repository also get the problems
// of their objects that the API has rejected, which a source does not list itself.
func problemsOf(source control.Source, status *statusapi.Status) []health.Problem {
	listedBy := func(p health.Problem, s control.Source) bool {
		return slices.ContainsFunc(s.Problems, func(q health.Problem) bool { return q.File == p.File && q.Message == p.Message })
	}
	return slices.DeleteFunc(slices.Clone(status.Problems), func(p health.Problem) bool {
		isListedByOther := slices.ContainsFunc(status.Sources, func(s control.Source) bool { return s.Name != source.Name && listedBy(p, s) })
		owner := staticpod.SourceFile
		if strings.HasPrefix(p.File, control.SourceGit+":") {
			owner = control.SourceGit
		}
		isManifestProblem := p.Reason != "" && p.Reason != manifest.ReasonImageArchive
		isInItsFiles := source.Name == owner && !isListedByOther && isManifestProblem
		return !isInItsFiles && !listedBy(p, source)
	})
}

// manifestFiles groups a source's objects and problems by file. The files with problems come first.
func manifestFiles(source control.Source, problems []health.Problem) []*manifestFile {
	byName := map[string]*manifestFile{}
	file := func(name string) *manifestFile {
		name = cmp.Or(name, source.Place)
		if byName[name] == nil {
			byName[name] = &manifestFile{Name: name}
		}
		return byName[name]
	}
	for _, o := range source.Objects {
		// A place has the form FILE:LINE.
		colon := strings.LastIndex(o.Place, ":")
		f := file(o.Place[:max(colon, 0)])
		f.Objects = append(f.Objects, manifestObject{o, o.Place[colon+1:]})
	}
	for _, p := range problems {
		f := file(p.File)
		f.Problems = append(f.Problems, p)
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b *manifestFile) int {
		return cmp.Or(min(len(b.Problems), 1)-min(len(a.Problems), 1), cmp.Compare(a.Name, b.Name))
	})
}
