package manifestdir

import (
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// RevisionPrefix begins the file names of a Revision, which sets them apart from the directory's.
const RevisionPrefix = "git:"

// InRevision reports whether a file name is that of a Revision.
func InRevision(file string) bool { return strings.HasPrefix(file, RevisionPrefix) }

// A Revision is the content of a repository's commit. It is read as if its files were in the directory,
// and changes all at once. The zero value is a node without a repository.
type Revision struct {
	Commit string
	// These are as in [Set], with file names that begin with RevisionPrefix. Documents includes those of
	// earlier commits that invalid files retain.
	Documents []manifest.Document
	Problems  []manifest.Problem
	Invalid   []InvalidFile
	Roots     []string
	Bases     []string // without the prefix

	// Unknown is set while the content is not known. The active documents of an earlier revision are
	// retained meanwhile.
	Unknown bool
	// Lost is set, together with Unknown, if there was a revision and its saved copy is unreadable.
	Lost bool
}

func (r Revision) retains(key manifest.Key) bool {
	return slices.ContainsFunc(r.Invalid, func(f InvalidFile) bool { return slices.Contains(f.Retains, key) })
}

// SetRevision replaces the revision. It never blocks, and is safe for concurrent use. Call it before Run
// if there is a repository: the first scan would otherwise remove the repository's documents.
func (d *Dir) SetRevision(r Revision) {
	d.revision.Store(&r)
	d.revisionChanged.Notify()
}

// addRevision adds the files of a revision to a scan.
func (r *scanResult) addRevision(revision Revision) {
	r.revision = revision
	for _, d := range revision.Documents {
		f := r.files[d.File]
		f.documents = append(slices.Clip(f.documents), d)
		f.generated = IsKustomization(d.File)
		r.files[d.File] = f
	}
}

// SplitRevision separates the part of a set that comes from the directory from that of the revision.
func (s Set) SplitRevision() (dir, revision Set) {
	dir = Set{Known: s.Known, Ignored: s.Ignored, Git: s.Git}
	revision = Set{Known: s.Known}
	setOf := func(file string) *Set {
		if InRevision(file) {
			return &revision
		}
		return &dir
	}
	for _, d := range s.Documents {
		part := setOf(d.File)
		part.Documents = append(part.Documents, d)
		if slices.Contains(s.Kept, d.Key) {
			part.Kept = append(part.Kept, d.Key)
		}
	}
	for _, p := range s.Problems {
		part := setOf(p.File)
		part.Problems = append(part.Problems, p)
	}
	return dir, revision
}
