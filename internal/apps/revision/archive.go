package revision

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// The archive is a directory next to the store's file. It has the large documents that only past revisions use, each
// in a file that is named after its SHA-256 and written once. A HelmChart contains its whole chart, so without the
// archive every save would write ten versions of each chart.
//
// For example, shop has the revisions 1, 2 and 3 of a chart, and runs the last. The store's file then has the text of
// the third HelmChart, and the checksums of the other two.
//
// The store's file is complete for a reader that does not know the archive, as 0.12.0 does not. That reader sees the
// revisions 1 and 2 without documents and not as good, so it never returns to them.
const (
	archiveDir = "revisions"
	// minArchived is the size from which a document is archived. A smaller file would not fill one block of a disk.
	minArchived = 4 << 10
)

// An archivedDocument is a [storedDocument] whose text is in the archive.
type archivedDocument struct {
	File   string `json:"file"`
	Line   int    `json:"line"`
	Ref    int    `json:"ref"`
	SHA256 string `json:"sha256"`
}

// An archivedRevision has the real values of an entry of the history that uses an [archivedDocument].
type archivedRevision struct {
	Refs    []int `json:"documents"`
	Outcome State `json:"outcome"`
}

func (s *Store) archivePath(name string) string {
	return filepath.Join(filepath.Dir(s.Path), archiveDir, name)
}

// listArchive returns the names of the files in the archive.
func (s *Store) listArchive() (sets.Set[string], error) {
	entries, err := os.ReadDir(s.archivePath(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	names := sets.New[string]()
	for _, e := range entries {
		names.Insert(e.Name())
	}
	return names, nil
}

// archive writes the large past documents of whole to the archive, unless they are among its present files. It returns
// what is left for the store's file, and changes no record.
func (s *Store) archive(whole *storeFile, present sets.Set[string]) (*storeFile, error) {
	inUse := sets.New[int]()
	for _, stored := range whole.records() {
		inUse.Insert(stored.refsInUse()...)
	}

	rest := newStoreFile()
	archived := sets.New[int]()
	for i, d := range whole.texts {
		ref := whole.Documents[i].Ref
		name := archiveName(d)
		// Secrets stay in the store's file, where the keyring encrypts them.
		isArchived := len(d.Written) >= minArchived && !inUse.Has(ref) && (present.Has(name) || !keyring.IsSecret(d.Written))
		if !isArchived {
			rest.add(d, ref)
			continue
		}
		if !present.Has(name) {
			if err := os.MkdirAll(s.archivePath(""), 0o700); err != nil {
				return nil, err
			}
			if err := atomicfile.Write(s.archivePath(name), d.Written, 0o600); err != nil {
				return nil, err
			}
		}
		archived.Insert(ref)
		rest.Archived = append(rest.Archived, archivedDocument{File: d.File, Line: d.Line, Ref: ref, SHA256: name})
	}

	for name, stored := range whole.records() {
		rest.put(name, stored.without(archived))
	}
	return rest, nil
}

func archiveName(d manifest.Document) string {
	sum := d.Sum()
	return hex.EncodeToString(sum[:])
}

// refsInUse returns the documents that the node needs without a command of the owner.
func (r *Record) refsInUse() []int {
	refs := slices.Clone(r.Active.Refs)
	if r.Fallback != nil {
		refs = append(refs, r.Fallback.Refs...)
	}
	if r.Rollback != nil {
		if left := r.Numbered(r.Rollback.Number); left != nil { // It may be retried.
			refs = append(refs, left.Refs...)
		}
	}
	return refs
}

// without returns a copy whose history does not refer to the archived documents.
func (r storedRecord) without(archived sets.Set[int]) storedRecord {
	r.Record = new(*r.Record)
	r.History = slices.Clone(r.History)
	r.Archived = map[int]archivedRevision{}
	for i, entry := range r.History {
		if archived.HasAny(entry.Refs...) {
			r.Archived[entry.Number] = archivedRevision{Refs: entry.Refs, Outcome: entry.Outcome}
			r.History[i] = new(*entry)
			r.History[i].dropDocuments()
		}
	}
	return r
}

// dropDocuments makes a stored entry of the history one to which no rollback returns.
func (r *Revision) dropDocuments() {
	r.Refs = nil
	if r.Outcome == Good {
		r.Outcome = Replaced
	}
}

// unarchive reverses [Store.archive] in a decoded file. A missing or damaged file costs only the revisions that use it.
func (s *Store) unarchive(file *storeFile) {
	lost := sets.New[int]()
	for _, d := range file.Archived {
		text, err := os.ReadFile(s.archivePath(filepath.Base(d.SHA256)))
		if sum := sha256.Sum256(text); err != nil || hex.EncodeToString(sum[:]) != d.SHA256 {
			lost.Insert(d.Ref)
			continue
		}
		file.Documents = append(file.Documents, storedDocument{Saved: manifest.Saved{File: d.File, Line: d.Line, Written: text}, Ref: d.Ref})
	}
	slices.SortFunc(file.Documents, func(a, b storedDocument) int { return cmp.Compare(a.Ref, b.Ref) })
	file.Archived = nil

	for _, stored := range file.records() {
		if stored.Record == nil {
			continue // The caller reports the damage.
		}
		for _, entry := range stored.History {
			if entry == nil {
				continue
			}
			switch archived, ok := stored.Archived[entry.Number]; {
			case ok && lost.HasAny(archived.Refs...):
				entry.Message = cmp.Or(entry.Message, "no rollback can return to it, because its file in state/"+archiveDir+" is missing or damaged")
			case ok:
				entry.Refs, entry.Outcome = archived.Refs, archived.Outcome
			}
		}
		clear(stored.Archived)
	}
}

// pruneArchive removes those of the present files that the saved file does not use, including temporary ones.
func (s *Store) pruneArchive(saved *storeFile, present sets.Set[string]) {
	unused := maps.Clone(present)
	for _, d := range saved.Archived {
		unused.Delete(d.SHA256)
	}
	for name := range unused {
		// The save has succeeded, and its caller must not undo it. The next save tries again.
		_ = os.Remove(s.archivePath(name))
	}
}
