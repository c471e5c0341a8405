package applier

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const stateVersion = 1

// stateFile is the on-disk form of an acceptedSet.
type stateFile struct {
	Version   int             `json:"version"`
	Documents []savedDocument `json:"documents"`
	// Unmarked is the field of the same name in [marks]. It is absent from the files of releases before 0.7.0.
	Unmarked []types.UID `json:"unmarked,omitzero"`
}

type savedDocument struct {
	manifest.Saved
	// Namespace is the namespace of the object. For a custom resource, Written may name another namespace.
	Namespace string `json:"namespace,omitempty"`
	// Adopted is set if the object has [LabelAdopted], so that "holdfast diff" knows that without the API.
	Adopted bool `json:"adopted,omitempty"`
}

// document returns the document without its Object.
func (sd savedDocument) document() (manifest.Document, error) {
	var obj metav1.PartialObjectMetadata
	if err := json.Unmarshal(sd.Written, &obj); err != nil {
		return manifest.Document{}, err
	}
	gvk := obj.GroupVersionKind()
	key := manifest.Key{Group: gvk.Group, Kind: gvk.Kind, Namespace: obj.Namespace, Name: obj.Name}
	return manifest.Document{File: sd.File, Line: sd.Line, Key: key, GVK: gvk, Written: sd.Written}, nil
}

// An acceptedSet contains the last version of each desired document that the API
// server accepted. Documents loaded from disk have no Object.
type acceptedSet struct {
	path  string // "" if the set is not persisted
	docs  map[manifest.Key]manifest.Document
	dirty bool
	// adopted is true for the documents whose objects have [LabelAdopted].
	adopted map[manifest.Key]bool
	// unmarked is the field of the same name in [marks].
	unmarked []types.UID
}

func newAcceptedSet(path string) *acceptedSet {
	return &acceptedSet{path: path, docs: map[manifest.Key]manifest.Document{}, adopted: map[manifest.Key]bool{}, dirty: true}
}

func (s *acceptedSet) put(key manifest.Key, d manifest.Document) {
	if !s.docs[key].Equal(d) {
		s.dirty = true
	}
	s.docs[key] = d
}

func (s *acceptedSet) remove(key manifest.Key) {
	delete(s.docs, key)
	delete(s.adopted, key)
	s.dirty = true
}

// setLabel records the value of [Label] that an object has been applied with.
func (s *acceptedSet) setLabel(key manifest.Key, label string) {
	if isAdopted := label == LabelAdopted; isAdopted != s.adopted[key] {
		s.adopted[key] = isAdopted
		s.dirty = true
	}
}

func (s *acceptedSet) setUnmarked(uids []types.UID) {
	s.unmarked = uids
	s.dirty = true
}

// load reads the state file. It only logs a corrupt file, because applying the
// manifests rebuilds it. The only error it returns is statefile.ErrNewer.
func (s *acceptedSet) load(log *slog.Logger) error {
	if s.path == "" {
		return nil
	}
	saved, err := readState(s.path)
	if errors.Is(err, statefile.ErrNewer) {
		return err
	}
	s.dirty = err != nil
	s.unmarked = saved.Unmarked

	for _, sd := range saved.Documents {
		var d manifest.Document
		if d, err = sd.document(); err != nil {
			break
		}
		key := d.Key
		key.Namespace = sd.Namespace
		s.docs[key] = d
		s.adopted[key] = sd.Adopted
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

	state := stateFile{Version: stateVersion, Documents: []savedDocument{}, Unmarked: s.unmarked}
	keys := slices.SortedFunc(maps.Keys(s.docs), func(k, l manifest.Key) int {
		a, b := s.docs[k], s.docs[l]
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), bytes.Compare(a.Written, b.Written))
	})
	var texts manifest.Splicer
	for _, key := range keys {
		state.Documents = append(state.Documents, savedDocument{Saved: texts.Saved(s.docs[key]), Namespace: key.Namespace, Adopted: s.adopted[key]})
	}
	if err := keyring.SaveSpliced(s.path, state, texts.Splice); err != nil {
		return err
	}
	s.dirty = false
	return nil
}

func readState(path string) (stateFile, error) {
	return keyring.LoadState[stateFile](path, stateVersion)
}

// Accepted returns the documents in an Applier's state file: for each document
// of the manifest directory, the last version that the API server accepted. The
// error matches [fs.ErrNotExist] if no Applier has written the file.
func Accepted(path string, parser *manifest.Parser) ([]manifest.Document, error) {
	saved, err := readState(path)
	if err != nil {
		return nil, err
	}
	docs := make([]manifest.Document, len(saved.Documents))
	for i, sd := range saved.Documents {
		docs[i], err = parser.Restore(sd.File, sd.Line, sd.Written)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return docs, nil
}
