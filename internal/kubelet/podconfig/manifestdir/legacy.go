package manifestdir

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/legacyedit"
)

// This file keeps an upgrade from applying files that an earlier release did not apply: the kustomizations that
// 0.1.0 did not build, and the edits that 0.8.0 rejected.

// deferKustomizations defers the builds that would change or remove documents
// started by a release without kustomize, and the overlays of those builds. It
// reports whether it deferred any.
func (s *scanner) deferKustomizations(r scanResult) bool {
	if s.kustomize == nil || s.kustomizations.Checked {
		return false
	}
	changed := func(old manifest.Document) bool {
		if InRevision(old.File) {
			return false
		}
		for _, f := range r.files {
			if slices.ContainsFunc(f.documents, func(d manifest.Document) bool { return bytes.Equal(d.Written, old.Written) }) {
				return false
			}
		}
		return true
	}

	deferred := map[string]string{}
	for _, b := range r.builds {
		changesRestored := slices.ContainsFunc(s.restored, func(d manifest.Document) bool {
			fromPlainFile := within(b.dir, d.File) && !IsKustomization(d.File)
			return fromPlainFile && changed(d)
		})
		if !changesRestored {
			continue
		}
		for _, o := range r.builds {
			if o == b || slices.Contains(o.bases, b.root) {
				deferred[o.name] = s.hash(o.name)
			}
		}
	}

	// A subdirectory that cannot be read may hide more kustomizations.
	s.kustomizations.Checked = !r.readError
	if len(deferred) == 0 {
		return false
	}
	maps.Copy(deferred, s.kustomizations.Deferred)
	s.kustomizations.Deferred = deferred
	return true
}

// staysDeferred reports whether a kustomization file is deferred, and has not been edited since.
func (w *walk) staysDeferred(name string) bool {
	deferredSum, ok := w.kustomizations.Deferred[name]
	if !ok {
		return false
	}
	sum := w.hash(name)
	edited := sum != "" && sum != deferredSum
	return !edited
}

// readDeferred reads the directory of a deferred kustomization one file at a time; see
// [kustomizeState.Deferred]. It parses only the kinds that could already be running from it.
func (w *walk) readDeferred(dir, name string, entries []fs.DirEntry, depth int) {
	w.coreParser = w.parser.CoreKinds()
	w.readEntries(dir, entries, depth)
	w.coreParser = nil
	w.files[name] = file{problems: []manifest.Problem{{
		File: name, Reason: manifest.ReasonKustomize,
		Message: "not built, because that would change objects that Holdfast 0.1.0 started from the files beside it",
		Hint:    "edit this file (a comment is enough) to build it, after previewing with `holdfast diff` on an edited copy",
	}}}
}

// hash returns the SHA-256 of a file, or "" if it is unreadable.
func (s *scanner) hash(name string) string {
	data, err := s.fsys.ReadRegular(filepath.Join(s.dir, name))
	if err != nil {
		return ""
	}
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// rejected returns the files that stay rejected after an upgrade, or that may.
func (s stateFile) rejected() legacyedit.Rejected {
	if s.Rejected != nil {
		return s.Rejected
	}
	files := legacyedit.Rejected{}
	for _, d := range s.Documents {
		files.Suspect(d.File)
	}
	for _, f := range s.Invalid {
		files.Suspect(f.File)
	}
	return files
}
