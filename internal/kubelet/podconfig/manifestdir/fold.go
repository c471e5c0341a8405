package manifestdir

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A scanResult is the outcome of one scan of the directory.
type scanResult struct {
	failed  *manifest.Problem  // the directory is unreadable; the documents are unknown
	absent  bool               // the directory does not exist
	files   map[string]file    // by path relative to the directory
	lost    []lostDir          // subdirectories whose contents are unknown
	ignored []string           // files that are not manifests
	unread  []manifest.Problem // see [walk.reportName]
	git     GitOperation       // zero if none is in progress

	policy          OtherNames // see Config.OtherNames
	preferOriginals bool       // see Config.PreferOriginals
	noRemoval       bool       // see Config.NoRemoval
	unused          bool       // see Config.Unused
	revision        Revision   // its documents are in files too

	rescanAfter time.Duration // time until a scan is due regardless of events, or 0
	readError   bool          // an existing path could not be read

	// watch lists the directories to watch, with symlinks resolved. The value is true if every entry of
	// the directory matters, and false if only the entries in paths do.
	watch map[string]bool
	paths map[string]fingerprint // paths whose replacement changes the result, with their lstat fingerprints
	dirs  map[string]fingerprint // scanned directories, with symlinks resolved

	builds map[string]*build // by directory
	inputs map[string]bool   // the absolute paths of the builds' inputs, and the names of the HelmCharts' inputs
}

func newScanResult() scanResult {
	return scanResult{
		files: map[string]file{}, watch: map[string]bool{}, paths: map[string]fingerprint{}, dirs: map[string]fingerprint{},
		builds: map[string]*build{}, inputs: map[string]bool{},
	}
}

// A lostDir is a directory whose documents are unknown because of the broken file cause.
type lostDir struct{ dir, cause string }

// A file is the parsed content of one file.
type file struct {
	documents  []manifest.Document
	problems   []manifest.Problem
	unfinished bool    // possibly still being written, and not parsed
	generated  bool    // built from a kustomization
	foreign    bool    // invalid because it is meant for another program
	outline    Outline // of the invalid documents
	chartDir   string  // set for a ChartFile, which stands for its whole directory

	// These are set for a kustomization that is not built.
	includedBy []string // the kustomizations that were built without it
	reachesOut bool     // it may gather directories outside its own
}

// state is what fold carries from one scan to the next.
type state struct {
	active   map[manifest.Key]entry
	problems []manifest.Problem // the files' problems, which outlast a failed scan
	set      Set                // derived from active and problems

	// duplicates has the [versionOf] each valid document of the last scan that is not active. It is nil if they are unknown.
	duplicates sets.Set[string]
}

// An entry is an active document.
type entry struct {
	document     manifest.Document
	missingSince time.Time // when the document was first missing; zero if it is present
	retained     bool      // retained because its file is invalid or unreadable
	cause        string    // the broken file because of which the document is still active, if any
}

func (s state) equal(o state) bool {
	return s.set.Known == o.set.Known &&
		s.set.Git == o.set.Git &&
		s.set.Commit == o.set.Commit &&
		slices.Equal(s.set.Roots, o.set.Roots) &&
		slices.Equal(s.set.Settling, o.set.Settling) &&
		slices.EqualFunc(s.set.Invalid, o.set.Invalid, InvalidFile.equal) &&
		s.set.RevisionLost == o.set.RevisionLost &&
		slices.EqualFunc(s.set.Documents, o.set.Documents, manifest.Document.Equal) &&
		slices.Equal(s.set.Problems, o.set.Problems) &&
		slices.Equal(s.set.Kept, o.set.Kept) &&
		slices.Equal(s.set.Ignored, o.set.Ignored)
}

// fold computes the active documents after a scan:
//
//   - An unreadable directory changes none of the directory's documents. An unknown [Revision] changes
//     none of the repository's documents.
//   - A file with a problem removes nothing: its valid documents are applied and its other
//     documents are retained. A file that may still be being written retains all of its documents.
//     Documents that may have moved to such a file are retained too.
//   - Among documents with the same key, a document in the active document's file wins, then a
//     document with the active content, then the first by file and line. The others are problems. A copy
//     therefore never takes over, and moving a document to another file changes only its position.
//     copies.go has what differs on a cluster's node.
//   - An edit that adds an unknown field is not applied, even if the parser is lenient.
//   - A missing document is removed after the settle time ([Config.Settle]). That time begins only once
//     any [GitOperation] has finished. A commit is complete, so its removals take no time.
//   - A new document is delayed while a document of the same kind is missing from the same file.
//     It may be a rename, and the two must not run at once. See [renameClass].
//
// It returns the next state and the time until a missing document is due for removal, or 0 if none
// is missing.
func fold(prev state, r scanResult, now time.Time, settle time.Duration) (state, time.Duration) {
	r = r.withoutForeign(prev)
	next := state{active: map[manifest.Key]entry{}, problems: slices.Concat(r.revision.Problems, r.unread), duplicates: sets.New[string]()}
	if r.failed != nil {
		// The repository's revision is applied although the directory is unreadable, provided that the
		// directory's documents are known.
		problem := *r.failed
		switch {
		case len(r.revision.Documents) == 0:
			return prev.scanFailed(problem, r.revision, now), 0
		case !prev.set.Known && !r.unused:
			problem.Message += "; the repository's commit is not applied until the directory can be read"
			return prev.scanFailed(problem, r.revision, now), 0
		}
		next.problems = append(next.problems, problem)
	}
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		next.problems = append(next.problems, r.files[name].problems...)
	}

	next.retainBroken(prev, r)
	next.choose(prev, r)
	next.retainMoved(prev, r, now, settle)
	next.retainReferrers(prev, r)
	wait := next.retainMissing(prev, r, now, settle)
	next.delayRenames(prev, r)

	next.problems = withSince(next.problems, prev.set.Problems, now)
	next.set = next.makeSet(next.problems)
	next.set.Known = true
	next.set.Ignored = r.ignored
	next.set.Git = r.git
	next.set.Invalid = next.invalidFiles(prev, r)
	next.set.Commit = r.revision.Commit
	next.set.Roots = r.revision.Roots
	next.set.RevisionLost = r.revision.Lost
	return next, wait
}

// scanFailed retains every document and adds the problem. It resets the settle time of missing
// documents, which may return with the directory.
func (s state) scanFailed(f manifest.Problem, r Revision, now time.Time) state {
	next := state{active: map[manifest.Key]entry{}, problems: s.problems}
	for key, e := range s.active {
		next.active[key] = entry{document: e.document, retained: true}
	}

	others := slices.Clone(s.problems)
	others = slices.DeleteFunc(others, manifest.SameAs(f))
	problems := append([]manifest.Problem{f}, others...)
	problems = withSince(problems, s.set.Problems, now)

	next.set = next.makeSet(problems)
	next.set.Known = s.set.Known
	next.set.Ignored = s.set.Ignored
	next.set.Git = s.set.Git
	next.set.Invalid = s.set.Invalid
	next.set.Commit = s.set.Commit
	next.set.Roots = r.Roots
	next.set.RevisionLost = r.Lost
	return next
}

func (f file) has(key manifest.Key) bool {
	return slices.ContainsFunc(f.documents, func(d manifest.Document) bool { return d.Key == key })
}

// choose activates one valid document for each key.
func (s *state) choose(prev state, r scanResult) {
	found := map[manifest.Key][]manifest.Document{}
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		for _, d := range r.files[name].documents {
			found[d.Key] = append(found[d.Key], d)
		}
	}
	for key, docs := range found {
		winner, retained := s.active[key]
		if !retained {
			winner.document = prev.winner(key, docs, r)
			winner.retained = InRevision(winner.document.File) && r.revision.retains(key)
			s.active[key] = winner
		}
		for _, d := range docs {
			if d.File != winner.document.File || d.Line != winner.document.Line {
				s.problems = append(s.problems, d.Duplicate(winner.document))
				s.duplicates.Insert(versionOf(d))
			}
		}

		old, wasActive := prev.active[key]
		if typos := (manifest.Edit{Old: old.document, New: winner.document}).CheckFields(); wasActive && len(typos) > 0 {
			s.problems = append(s.problems, typos...)
			s.active[key] = entry{document: old.document, retained: true}
		}
	}
}

// prefer returns the document closest to the active one: the same file counts more than the same
// content, and ties go to the first.
func prefer(docs []manifest.Document, active manifest.Document) manifest.Document {
	return slices.MinFunc(docs, func(a, b manifest.Document) int {
		return cmp.Compare(distance(a, active), distance(b, active))
	})
}

// distance returns how much d differs from the active document: 2 for another file, plus 1 for other
// content.
func distance(d, active manifest.Document) int {
	n := 0
	if d.File != active.File {
		n += 2
	}
	if !bytes.Equal(d.Written, active.Written) {
		n++
	}
	return n
}

// retainMissing retains missing documents for the settle time, or for as long as removals are suspended.
// It returns the time until the next document is due for removal, or 0.
func (s *state) retainMissing(prev state, r scanResult, now time.Time, settle time.Duration) (wait time.Duration) {
	for key, e := range prev.active {
		if _, ok := s.active[key]; ok {
			continue
		}
		if InRevision(e.document.File) && !r.noRemoval {
			continue
		}
		if r.noRemoval || r.git.Name != "" {
			s.active[key] = entry{document: e.document, missingSince: now}
			continue
		}

		since := e.missingSince
		gitWasInProgress := prev.set.Git != GitOperation{}
		if since.IsZero() || gitWasInProgress {
			since = now
		}
		left := settle - now.Sub(since)
		if left <= 0 {
			continue
		}
		s.active[key] = entry{document: e.document, missingSince: since}
		wait = sooner(wait, left)
	}
	return wait
}

// delayRenames withholds new documents that may be renames of missing ones. The missing document is
// still active, so a rescan is already scheduled.
func (s *state) delayRenames(prev state, r scanResult) {
	type origin struct{ file, kind string }
	missing := map[origin]bool{}
	for key, e := range s.active {
		if !e.missingSince.IsZero() {
			missing[origin{e.document.File, renameClass(key)}] = true
		}
	}
	maps.DeleteFunc(s.active, func(key manifest.Key, e entry) bool {
		if _, wasActive := prev.active[key]; wasActive {
			return false
		}
		// Kustomize renames a generated ConfigMap or Secret on every change. The workloads refer to the
		// new name at once, so the new object must not be delayed.
		isConfig := key.Kind == "ConfigMap" || key.Kind == "Secret"
		if isConfig && r.files[e.document.File].generated {
			return false
		}
		return missing[origin{e.document.File, renameClass(key)}]
	})
}

// renameClass returns the kind of a document, or one name for all kinds of workloads that can replace
// each other, as a StatefulSet does a Deployment.
func renameClass(key manifest.Key) string {
	if key.Group == "apps" {
		return key.Group
	}
	return key.Kind
}

// withSince sorts problems and sets the time at which each was first seen.
func withSince(problems, before []manifest.Problem, now time.Time) []manifest.Problem {
	since := make(map[manifest.Problem]time.Time, len(before))
	for _, f := range before {
		since[manifest.Identity(f)] = f.Since
	}
	dated := slices.Clone(problems)
	for i, f := range dated {
		dated[i].Since = now
		if t, ok := since[manifest.Identity(f)]; ok {
			dated[i].Since = t
		}
	}
	slices.SortStableFunc(dated, func(a, b manifest.Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column), cmp.Compare(a.Message, b.Message))
	})
	return dated
}

func (s state) makeSet(problems []manifest.Problem) Set {
	set := Set{Problems: problems}
	for key, e := range s.active {
		set.Documents = append(set.Documents, e.document)
		if e.retained {
			set.Kept = append(set.Kept, key)
		}
	}
	slices.SortFunc(set.Documents, func(a, b manifest.Document) int {
		if byPlace := cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line)); byPlace != 0 {
			return byPlace
		}
		return cmp.Compare(a.Key.String(), b.Key.String())
	})
	slices.SortFunc(set.Kept, func(a, b manifest.Key) int { return cmp.Compare(a.String(), b.String()) })
	return set
}
