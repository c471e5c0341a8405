package manifestdir

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// stateVersion is the version of the state file.
const stateVersion = 1

// stateFile is the on-disk form of the active documents.
type stateFile struct {
	Version   int             `json:"version"`
	Documents []savedDocument `json:"documents"`
	Kustomize kustomizeState  `json:"kustomize,omitzero"`
}

type savedDocument struct {
	File    string          `json:"file"`
	Line    int             `json:"line"`
	Written json.RawMessage `json:"written"`
}

// restore loads the documents that were active when the agent last ran. It only logs documents that
// cannot be restored, because valid files provide them again. The only error it returns is
// statefile.ErrNewer.
func (d *Dir) restore() error {
	if d.cfg.StateFile == "" {
		return nil
	}
	docs, kustomizations, err := load(d.cfg.StateFile, d.cfg.Parser)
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
	d.savedKustomizations = kustomizations.clone()
	d.scanner.restored = docs
	d.scanner.kustomizations = kustomizations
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
func load(path string, parser *manifest.Parser) ([]manifest.Document, kustomizeState, error) {
	s, err := keyring.LoadState[stateFile](path, stateVersion)
	if err != nil {
		return nil, kustomizeState{}, err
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
	return docs, s.Kustomize, errors.Join(errs...)
}

// save writes the active documents if they changed. A failure is logged and retried after the next
// scan.
func (d *Dir) save() {
	if d.cfg.StateFile == "" || !d.state.set.Known {
		return
	}
	docs := d.state.set.Documents
	sameDocuments := d.saved != nil && slices.EqualFunc(d.saved, docs, manifest.Document.Equal)
	if sameDocuments && d.savedKustomizations.equal(d.scanner.kustomizations) {
		return
	}

	s := stateFile{Version: stateVersion, Documents: []savedDocument{}, Kustomize: d.scanner.kustomizations}
	for _, doc := range docs {
		s.Documents = append(s.Documents, savedDocument{doc.File, doc.Line, doc.Written})
	}
	if err := keyring.SaveState(d.cfg.StateFile, s); err != nil {
		d.log.Error("cannot save the active manifests", "err", err)
		return
	}

	d.saved = slices.Clone(docs)
	d.savedKustomizations = s.Kustomize.clone()
	if d.saved == nil {
		d.saved = []manifest.Document{}
	}
}
