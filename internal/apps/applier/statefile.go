package applier

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

const stateVersion = 1

// stateFile is the on-disk form of an acceptedSet.
type stateFile struct {
	Version   int             `json:"version"`
	Documents []savedDocument `json:"documents"`
}

type savedDocument struct {
	File string `json:"file"`
	Line int    `json:"line"`
	// Namespace is the namespace of the object. For a custom resource, Written may name another namespace.
	Namespace string          `json:"namespace,omitempty"`
	Written   json.RawMessage `json:"written"`
}

// errNewer is returned for a state file written by a newer release.
var errNewer = errors.New("run the release that wrote it, or delete the file")

// An acceptedSet contains the last version of each desired document that the API
// server accepted. Documents loaded from disk have no Object.
type acceptedSet struct {
	path  string // "" if the set is not persisted
	docs  map[manifest.Key]manifest.Document
	dirty bool
}

func newAcceptedSet(path string) *acceptedSet {
	return &acceptedSet{path: path, docs: map[manifest.Key]manifest.Document{}, dirty: true}
}

func (s *acceptedSet) put(key manifest.Key, d manifest.Document) {
	if !s.docs[key].Equal(d) {
		s.dirty = true
	}
	s.docs[key] = d
}

func (s *acceptedSet) remove(key manifest.Key) {
	delete(s.docs, key)
	s.dirty = true
}

// load reads the state file. It only logs a corrupt file, because applying the
// manifests rebuilds it. The only error it returns is errNewer.
func (s *acceptedSet) load(log *slog.Logger) error {
	if s.path == "" {
		return nil
	}
	saved, err := readState(s.path)
	if errors.Is(err, errNewer) {
		return err
	}
	s.dirty = err != nil

	for _, sd := range saved {
		var obj metav1.PartialObjectMetadata
		if err = json.Unmarshal(sd.Written, &obj); err != nil {
			break
		}
		gvk := obj.GroupVersionKind()
		key := manifest.Key{Group: gvk.Group, Kind: gvk.Kind, Namespace: obj.Namespace, Name: obj.Name}
		d := manifest.Document{File: sd.File, Line: sd.Line, Key: key, GVK: gvk, Written: sd.Written}
		key.Namespace = sd.Namespace
		s.docs[key] = d
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot restore the applied manifests", "err", err)
	}
	return nil
}

// save writes the state file if the set changed.
func (s *acceptedSet) save() error {
	if s.path == "" || !s.dirty {
		return nil
	}

	state := stateFile{Version: stateVersion, Documents: []savedDocument{}}
	for key, d := range s.docs {
		state.Documents = append(state.Documents, savedDocument{File: d.File, Line: d.Line, Namespace: key.Namespace, Written: d.Written})
	}
	slices.SortFunc(state.Documents, func(a, b savedDocument) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), slices.Compare(a.Written, b.Written))
	})

	var data bytes.Buffer
	enc := json.NewEncoder(&data)
	enc.SetEscapeHTML(false) // Written must round-trip byte for byte
	if err := enc.Encode(state); err != nil {
		return err
	}

	if err := keyring.WriteState(s.path, data.Bytes()); err != nil {
		return err
	}
	s.dirty = false
	return nil
}

func readState(path string) ([]savedDocument, error) {
	data, err := keyring.ReadState(path)
	if err != nil {
		return nil, err
	}
	var state stateFile
	err = json.Unmarshal(data, &state) // fills in Version even if the rest has another shape
	switch {
	case state.Version > stateVersion:
		return nil, fmt.Errorf("%s has version %d, and this release reads %d: %w", path, state.Version, stateVersion, errNewer)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return state.Documents, nil
}

// Accepted returns the documents in an Applier's state file: for each document
// of the manifest directory, the last version that the API server accepted. The
// error matches [fs.ErrNotExist] if no Applier has written the file.
func Accepted(path string, parser *manifest.Parser) ([]manifest.Document, error) {
	saved, err := readState(path)
	if err != nil {
		return nil, err
	}
	docs := make([]manifest.Document, len(saved))
	for i, sd := range saved {
		docs[i], err = parser.Restore(sd.File, sd.Line, sd.Written)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return docs, nil
}
