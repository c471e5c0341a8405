package manifestdir

import (
	"errors"
	"io/fs"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// stateVersion is the version of the state file.
const stateVersion = 1

// stateFile is the on-disk form of the active documents.
type stateFile struct {
	Version   int              `json:"version"`
	Documents []manifest.Saved `json:"documents"`
	Kustomize savedKustomize   `json:"kustomize"`
	// Invalid has the files that retain documents of other files.
	Invalid []InvalidFile `json:"invalid,omitempty"`
	// Duplicates is written only with [Config.PreferOriginals], and then even if it is empty.
	Duplicates []string `json:"duplicates,omitzero"`
}

// savedKustomize is the part of the state file that concerns kustomizations.
type savedKustomize struct {
	Bases []string `json:"bases,omitempty"`
}

// restore loads the documents that were active when the agent last ran. It only logs documents that
// cannot be restored, because valid files provide them again. The only error it returns is
// statefile.ErrNewer.
func (d *Dir) restore() error {
	if d.cfg.StateFile == "" {
		return nil
	}
	docs, saved, err := load(d.cfg.StateFile, d.cfg.Parser)
	switch {
	case err == nil:
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, statefile.ErrNewer):
		return err
	default:
		d.log.Warn("cannot restore the saved manifests", "err", err)
	}
	if docs == nil {
		return nil
	}

	d.state.active = map[manifest.Key]entry{}
	for _, doc := range docs {
		d.state.active[doc.Key] = entry{document: doc}
	}
	d.state.set = d.state.makeSet(nil)
	d.state.set.Known = true
	d.saved = d.state.set.Documents
	d.savedBases = saved.Kustomize.Bases
	d.state.set.Invalid = saved.Invalid
	d.savedInvalid = saved.Invalid
	d.scanner.bases = saved.Kustomize.Bases
	if saved.Duplicates != nil {
		d.state.duplicates = sets.New(saved.Duplicates...)
		d.savedDuplicates = saved.Duplicates
	}
	return nil
}

// Saved returns the documents in a state file, or nil if the file does not exist. On error it also
// returns the documents that could be restored.
func Saved(path string, parser *manifest.Parser) ([]manifest.Document, error) {
	docs, _, err := load(path, parser)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return docs, err
}

// load reads a state file. On error it also returns the documents that could be restored, or nil if
// the file is unusable.
func load(path string, parser *manifest.Parser) ([]manifest.Document, stateFile, error) {
	s, err := keyring.LoadState[stateFile](path, stateVersion)
	if err != nil {
		return nil, stateFile{}, err
	}
	docs := []manifest.Document{}
	var errs []error
	for _, sd := range s.Documents {
		doc, err := parser.Restore(sd.File, sd.Line, sd.Written)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		docs = append(docs, doc)
	}
	return docs, s, errors.Join(errs...)
}

// save writes the active documents if they changed. A failure is logged and retried after the next
// scan.
func (d *Dir) save() {
	if d.cfg.StateFile == "" || !d.state.set.Known {
		return
	}
	docs := d.state.set.Documents
	sameDocuments := d.saved != nil && slices.EqualFunc(d.saved, docs, manifest.Document.Equal)
	invalid := d.state.moves()
	sameFiles := slices.EqualFunc(d.savedInvalid, invalid, InvalidFile.equal)
	var duplicates []string
	if d.cfg.PreferOriginals && d.state.duplicates != nil {
		duplicates = sets.List(d.state.duplicates)
	}
	sameDuplicates := (duplicates == nil) == (d.savedDuplicates == nil) && slices.Equal(duplicates, d.savedDuplicates)
	if sameDocuments && sameFiles && sameDuplicates && slices.Equal(d.savedBases, d.scanner.bases) {
		return
	}

	s := stateFile{Version: stateVersion, Documents: []manifest.Saved{}, Invalid: invalid, Duplicates: duplicates}
	s.Kustomize = savedKustomize{Bases: d.scanner.bases}
	var texts manifest.Splicer
	for _, doc := range docs {
		s.Documents = append(s.Documents, texts.Saved(doc))
	}
	if err := keyring.SaveSpliced(d.cfg.StateFile, s, texts.Splice); err != nil {
		d.log.Error("cannot save the active manifests", "err", err)
		return
	}

	d.saved = slices.Clone(docs)
	d.savedInvalid = invalid
	d.savedDuplicates = duplicates
	d.savedBases = d.scanner.bases
	if d.saved == nil {
		d.saved = []manifest.Document{}
	}
}

// moves returns the directory's invalid files that retain documents of other files, which a scan after a
// restart could not always deduce.
func (s state) moves() []InvalidFile {
	var moves []InvalidFile
	for _, f := range s.set.Invalid {
		moved := func(key manifest.Key) bool { return s.active[key].document.File != f.File }
		if !InRevision(f.File) && slices.ContainsFunc(f.Retains, moved) {
			moves = append(moves, InvalidFile{File: f.File, Retains: f.Retains})
		}
	}
	return moves
}
