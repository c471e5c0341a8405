package revision

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/migrate"
)

const storeVersion = 1

// A Store persists the records of all applications in one file, so that a document moves between two
// of them atomically. Only the large documents of past revisions are elsewhere; see archive.go. It is not safe for
// concurrent use.
type Store struct {
	Path string
	// saved is the fingerprint of the file with its archived documents, or zero if there is no file.
	saved [sha256.Size]byte
}

type storeFile struct {
	Version      int                     `json:"version"`
	Applications map[string]storedRecord `json:"applications"`
	// Removed are the records that have RemovedAt.
	Removed map[string]storedRecord `json:"removed,omitempty"`
	// Masked is always written as true. A file without it needs [migrate.Applications].
	Masked bool `json:"masked,omitempty"`
	// Documents has each version of a document once. The keyring encrypts the Secrets in a list of this
	// shape, and omits those that it cannot decrypt.
	Documents []storedDocument `json:"documents"`
	// Archived has the documents that are not in Documents.
	Archived []archivedDocument `json:"archived,omitempty"`

	// texts has the texts of Documents.
	texts manifest.Splicer
}

func newStoreFile() *storeFile {
	return &storeFile{Version: storeVersion, Applications: map[string]storedRecord{}, Removed: map[string]storedRecord{}, Masked: true}
}

func (f *storeFile) put(name string, r storedRecord) {
	if r.RemovedAt.IsZero() {
		f.Applications[name] = r
	} else {
		f.Removed[name] = r
	}
}

func (f *storeFile) add(d manifest.Document, ref int) {
	f.Documents = append(f.Documents, storedDocument{Saved: f.texts.Saved(d), Ref: ref})
}

// records returns Applications and Removed in one map.
func (f *storeFile) records() map[string]storedRecord {
	all := maps.Collect(maps.All(f.Removed))
	maps.Copy(all, f.Applications)
	return all
}

// fingerprint changes with the content of the file. Its cost does not depend on the size of the documents.
func (f *storeFile) fingerprint() ([sha256.Size]byte, error) {
	hash := sha256.New()
	err := json.NewEncoder(hash).Encode(f)
	for _, d := range f.texts {
		sum := d.Sum()
		hash.Write(sum[:])
	}
	return [sha256.Size]byte(hash.Sum(nil)), err
}

// A storedRecord has the keys of a record and those of its [Record.Data] in one object.
type storedRecord struct {
	*Record
	datastate.Stored
	// Archived completes entries of the history, by their numbers.
	Archived map[int]archivedRevision `json:"archived,omitempty"`
}

type storedDocument struct {
	manifest.Saved
	Ref int `json:"ref"`
}

// Locked reports whether the store is encrypted, and its key is unavailable.
func (s *Store) Locked() bool {
	settings, err := keyring.ReadSettings(filepath.Dir(s.Path))
	if err == nil && settings.Encrypts() {
		_, err = keyring.Load(settings.KeyFile)
	}
	return err != nil
}

// Load returns the records by name. A revision lacks the Secrets that cannot be decrypted, and no rollback
// returns to it. The error for a missing file matches [fs.ErrNotExist].
func (s *Store) Load(parser *manifest.Parser) (map[string]*Record, error) {
	data, err := keyring.ReadState(s.Path)
	if err != nil {
		return nil, err
	}
	return s.Decode(data, parser)
}

// Decode returns the records in the decrypted content of the file.
func (s *Store) Decode(data []byte, parser *manifest.Parser) (map[string]*Record, error) {
	file, err := decodeFile(s.Path, data)
	if err != nil {
		return nil, err
	}
	s.unarchive(&file)

	docs := map[int]manifest.Document{}
	for i, d := range file.Documents {
		docs[d.Ref] = d.Unparsed()
		file.Documents[i].Saved = file.texts.Saved(docs[d.Ref])
	}
	saved, err := file.fingerprint() // before the records are changed
	if err != nil {
		return nil, err
	}

	records := map[string]*Record{}
	for name, stored := range file.records() {
		r := stored.Record
		if err := r.resolve(docs, parser); err != nil {
			return nil, fmt.Errorf("%s: application %s: %w", s.Path, name, err)
		}
		r.Data = stored.Table()
		r.Active.LeftBehind = slices.DeleteFunc(r.Active.LeftBehind, func(l datacheck.LeftBehind) bool { return l.Moved })
		records[name] = r
	}
	s.saved = saved
	return records, nil
}

func decodeFile(path string, data []byte) (storeFile, error) {
	file, err := statefile.Decode[storeFile](path, data, storeVersion)
	if err != nil || file.Masked {
		return file, err
	}
	if data, err = migrate.Applications(data); err != nil {
		return storeFile{}, fmt.Errorf("migrate %s: %w", path, err)
	}
	return statefile.Decode[storeFile](path, data, storeVersion)
}

// resolve checks a loaded record, and gives its revisions their documents.
func (r *Record) resolve(docs map[int]manifest.Document, parser *manifest.Parser) (err error) {
	if r == nil || len(r.History) == 0 || slices.Contains(r.revisions(), nil) || (r.Trial != nil) != (r.Phase == OnTrial || r.Phase == Failed) {
		return statefile.ErrDamaged
	}
	for _, rev := range r.revisions() {
		for _, ref := range rev.Refs {
			d, ok := docs[ref]
			if !ok {
				r.Incomplete = true
				rev.Outcome = Replaced
				continue
			}
			rev.Documents = append(rev.Documents, d)
		}
	}

	if r.Fallback != nil && len(r.Fallback.Documents) < len(r.Fallback.Refs) {
		r.Fallback = nil
	}
	if r.Rollback != nil && r.Incomplete {
		r.Rollback.RetryAt = time.Time{}
	}
	if r.Active, err = r.Active.Parsed(parser); err == nil && r.Fallback != nil {
		r.Fallback, err = r.Fallback.Parsed(parser)
	}
	return err
}

func (r *Record) revisions() []*Revision {
	all := []*Revision{r.Active}
	if r.Fallback != nil {
		all = append(all, r.Fallback)
	}
	return append(all, r.History...)
}

func fileOf(records map[string]*Record) *storeFile {
	file := newStoreFile()
	refs := map[[sha256.Size]byte]int{}
	for _, name := range slices.Sorted(maps.Keys(records)) {
		r := records[name]
		file.put(name, storedRecord{Record: r, Stored: r.Data.Stored()})
		for _, rev := range r.revisions() {
			rev.Refs = nil
			for _, d := range rev.Documents {
				sum := d.Sum()
				if refs[sum] == 0 {
					refs[sum] = len(file.Documents) + 1
					file.add(d, refs[sum])
				}
				rev.Refs = append(rev.Refs, refs[sum])
			}
		}
	}
	return file
}

// Encode returns the content of a file that needs no archive, before its encryption.
func (s *Store) Encode(records map[string]*Record) ([]byte, error) {
	file := fileOf(records)
	data, err := statefile.Encode(s.Path, file)
	if err != nil {
		return nil, err
	}
	return slices.Concat(file.texts.Splice(data)...), nil
}

// Save writes the records if they have changed. Each must have an active revision.
func (s *Store) Save(records map[string]*Record) error {
	// While an upgrade may be undone, the previous release must find every revision.
	return s.save(records, !statefile.IsOnTrial())
}

func (s *Store) save(records map[string]*Record, usesArchive bool) error {
	file := fileOf(records)
	sum, err := file.fingerprint()
	if err != nil || sum == s.saved {
		return err
	}

	// In this order, a crash leaves a file whose archived documents all exist.
	present, err := s.listArchive()
	if err != nil {
		return err
	}
	if usesArchive {
		if file, err = s.archive(file, present); err != nil {
			return err
		}
	}
	if err := keyring.SaveSpliced(s.Path, file, file.texts.Splice); err != nil {
		return err
	}
	s.saved = sum
	s.pruneArchive(file, present)
	return nil
}
