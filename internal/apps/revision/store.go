package revision

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const storeVersion = 1

// A Store persists the records of all applications in one file, so that a document moves between two
// of them atomically. It is not safe for concurrent use.
type Store struct {
	Path string
	// saved is the digest of the file's content, or zero if there is no file.
	saved [sha256.Size]byte
}

type storeFile struct {
	Version      int                `json:"version"`
	Applications map[string]*Record `json:"applications"`
	// Documents has each version of a document once. The keyring encrypts the Secrets in a list of this
	// shape, and omits those that it cannot decrypt.
	Documents []storedDocument `json:"documents"`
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
	file, err := statefile.Decode[storeFile](s.Path, data, storeVersion)
	if err != nil {
		return nil, err
	}

	docs := map[int]manifest.Document{}
	for _, d := range file.Documents {
		docs[d.Ref] = manifest.Document{File: d.File, Line: d.Line, Written: d.Written}
	}
	for name, r := range file.Applications {
		if err := r.resolve(docs, parser); err != nil {
			return nil, fmt.Errorf("%s: application %s: %w", s.Path, name, err)
		}
	}

	s.saved = sha256.Sum256(data)
	return file.Applications, nil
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

// Save writes the records if they have changed. Each must have an active revision.
func (s *Store) Save(records map[string]*Record) error {
	file := storeFile{Version: storeVersion, Applications: records}
	refs := map[[sha256.Size]byte]int{}
	for _, name := range slices.Sorted(maps.Keys(records)) {
		for _, rev := range records[name].revisions() {
			rev.Refs = nil
			for _, d := range rev.Documents {
				sum := sha256.Sum256(d.Written)
				if refs[sum] == 0 {
					refs[sum] = len(file.Documents) + 1
					file.Documents = append(file.Documents, storedDocument{Saved: d.Saved(), Ref: refs[sum]})
				}
				rev.Refs = append(rev.Refs, refs[sum])
			}
		}
	}

	data, err := statefile.Encode(s.Path, file)
	if err != nil {
		return err
	}
	sum := sha256.Sum256(data)
	if sum == s.saved {
		return nil
	}
	if err := keyring.WriteState(s.Path, data); err != nil {
		return err
	}
	s.saved = sum
	return nil
}
