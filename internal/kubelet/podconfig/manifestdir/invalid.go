package manifestdir

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An InvalidFile is a file, kustomization or subdirectory whose documents cannot all be read. A duplicate
// or a delayed edit does not make a file invalid.
type InvalidFile struct {
	File string `json:"file"`
	Outline
	// Retains lists the documents that are active only because of this file. Some may be from other files.
	Retains []manifest.Key `json:"retains,omitempty"`
}

func (f InvalidFile) equal(o InvalidFile) bool {
	return f.File == o.File && f.Incomplete == o.Incomplete &&
		slices.Equal(f.Kinds, o.Kinds) && slices.Equal(f.Names, o.Names) && slices.Equal(f.Retains, o.Retains)
}

// broken reports whether the file is invalid, unreadable or possibly half-written.
func (f file) broken() bool { return len(f.problems) > 0 || f.unfinished }

// provides reports whether an active document is from the named file.
func (s state) provides(name string) bool {
	for _, e := range s.active {
		if e.document.File == name {
			return true
		}
	}
	return false
}

// invalidFile returns the zero value unless the named file is invalid.
func (s state) invalidFile(name string) InvalidFile {
	for _, f := range s.set.Invalid {
		if f.File == name {
			return f
		}
	}
	return InvalidFile{}
}

// providesBelow reports whether an active document is from a directory, which may be "" for none.
func (s state) providesBelow(dir string) bool {
	return dir != "" && slices.ContainsFunc(slices.Collect(maps.Values(s.active)), func(e entry) bool { return isIn(e.document.File, dir) })
}

// withoutForeign ignores the files that are no manifests, and drops those that a HelmChart uses. A file with
// active documents is not among them: it has been overwritten, and remains invalid.
func (r scanResult) withoutForeign(prev state) scanResult {
	r.files = maps.Clone(r.files)
	r.ignored = slices.Clone(r.ignored)
	for name, f := range r.files {
		isValues := r.inputs[name] && len(f.documents) == 0 && !IsKustomization(name)
		if (f.foreign || isValues) && !prev.provides(name) && !prev.providesBelow(f.chartDir) {
			delete(r.files, name)
			r.ignored = append(r.ignored, name)
		}
	}
	r.ignored = slices.DeleteFunc(r.ignored, func(name string) bool { return r.inputs[name] })
	slices.Sort(r.ignored)
	return r
}

// retain leaves d active because of the broken file cause.
func (s *state) retain(d manifest.Document, r scanResult, cause string) {
	s.active[d.Key] = entry{document: d, retained: !r.files[cause].unfinished, cause: cause}
}

// retainBroken retains the active documents whose own file, directory or source is broken.
func (s *state) retainBroken(prev state, r scanResult) {
	for key, e := range prev.active {
		name := e.document.File
		f, exists := r.files[name]
		switch {
		case f.has(key):
		case f.broken():
			s.retain(e.document, r, name)
		case InRevision(name):
			if r.revision.Unknown {
				s.retain(e.document, r, "")
			}
		case r.failed != nil:
			s.retain(e.document, r, "")
		case !exists:
			if i := slices.IndexFunc(r.lost, func(l lostDir) bool { return isIn(name, l.dir) }); i >= 0 {
				s.retain(e.document, r, r.lost[i].cause)
			}
		}
	}
}

// retainMoved retains the missing documents that may have moved to a broken file.
func (s *state) retainMoved(prev state, r scanResult, now time.Time, settle time.Duration) {
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		f := r.files[name]
		if !f.broken() {
			continue
		}
		before := prev.invalidFile(name)
		recent := !before.Incomplete || slices.ContainsFunc(prev.set.Problems, func(p manifest.Problem) bool {
			return p.File == name && now.Sub(p.Since) < settle
		})
		for key, e := range prev.active {
			if _, ok := s.active[key]; ok {
				continue
			}
			if slices.Contains(before.Retains, key) || f.outline.MayDefine(key.Kind, key.Name) || r.mayReplace(prev, name, e.document.File, recent) {
				s.retain(e.document, r, name)
			}
		}
	}

	// The revision has retained its own documents already, but not those that move to it from the directory.
	for _, f := range r.revision.Invalid {
		for key, e := range prev.active {
			if _, ok := s.active[key]; !ok && f.MayDefine(key.Kind, key.Name) {
				s.retain(e.document, r, f.File)
			}
		}
	}
}

// mayReplace reports whether a broken file may have taken the place of the file old. Without evidence from
// its content, it must have broken recently: it would otherwise prevent every later removal.
func (r scanResult) mayReplace(prev state, name, old string, recent bool) bool {
	f := r.files[name]
	if _, exists := r.files[old]; exists && !slices.Contains(f.includedBy, old) {
		return false
	}
	if InRevision(old) {
		return false
	}
	unknown := f.unfinished || f.outline.Incomplete && recent
	if prev.provides(name) {
		return unknown && f.reachesOut && IsKustomization(old) && !slices.Contains(f.includedBy, old)
	}
	for key, e := range prev.active {
		if e.document.File == old && (f.has(key) || slices.Contains(f.outline.Names, key.Name)) {
			return true
		}
	}
	return unknown
}

// retainReferrers undoes the edits that only result from building without a broken directory. Kustomize
// adds a prefix or a hash to a reference only if the build has the object that it refers to.
func (s *state) retainReferrers(prev state, r scanResult) {
	edits := s.edits(prev)
	for _, target := range s.makeSet(nil).Documents {
		cause := s.active[target.Key].cause
		if _, edited := edits[target.Key]; edited || len(r.files[cause].includedBy) == 0 {
			continue
		}
		name := []byte(strconv.Quote(target.Key.Name))
		for _, edit := range edits {
			if r.files[edit.New.File].generated && bytes.Count(edit.New.Written, name) < bytes.Count(edit.Old.Written, name) {
				s.retain(edit.Old, r, cause)
			}
		}
	}
}

// invalidFiles returns the value of [Set.Invalid]. It needs the documents of s.set.
func (s state) invalidFiles(prev state, r scanResult) []InvalidFile {
	invalid := slices.Clone(r.revision.Invalid)
	for _, f := range prev.set.Invalid {
		if r.files[f.File].unfinished || r.failed != nil && !InRevision(f.File) {
			invalid = append(invalid, f) // nothing new is known
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.files)) {
		if f := r.files[name]; len(f.problems) > 0 && !f.unfinished {
			invalid = append(invalid, InvalidFile{File: name, Outline: f.outline})
		}
	}
	for i := range invalid {
		f := &invalid[i]
		for _, d := range s.set.Documents {
			if e := s.active[d.Key]; e.retained && e.cause == f.File && !slices.Contains(f.Retains, d.Key) {
				f.Retains = append(slices.Clip(f.Retains), d.Key)
			}
		}
	}
	return invalid
}
