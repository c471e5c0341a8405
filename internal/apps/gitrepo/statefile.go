package gitrepo

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

const stateVersion = 1

// A revision is an accepted commit.
type revision struct {
	origin
	documents []manifest.Document
}

// An origin says where the documents of a revision came from.
type origin struct {
	Address string   `json:"address"`
	Ref     string   `json:"ref"`
	Paths   []string `json:"paths"`
	// Selection is the digest of the settings with which the commit was accepted.
	Selection string `json:"selection"`

	Commit   string    `json:"commit"`
	Subject  string    `json:"subject,omitempty"`
	Accepted time.Time `json:"accepted"`
	Ignored  []string  `json:"ignored,omitempty"`

	// These are as in [manifestdir.Revision].
	Problems []manifest.Problem        `json:"problems,omitempty"`
	Invalid  []manifestdir.InvalidFile `json:"invalid,omitempty"`
	Bases    []string                  `json:"bases,omitempty"`
}

// stateFile is a revision on disk. The keyring encrypts the Secrets in a list of the shape of Documents.
type stateFile struct {
	Version int `json:"version"`
	origin
	Documents []manifest.Saved `json:"documents"`
	Checksum  string           `json:"checksum"`
}

// checksum detects a damaged or missing document, whose object would otherwise be pruned. It leaves out
// the content of Secrets, because anyone who can read the digest could use it to confirm a guessed value.
func checksum(commit string, docs []manifest.Document) string {
	hash := sha256.New()
	fmt.Fprintln(hash, commit)
	for _, d := range docs {
		fmt.Fprintf(hash, "%q %q\n", d.File, d.Key)
		if d.Key.Kind != "Secret" {
			hash.Write(d.Written)
		}
	}
	return fmt.Sprintf("%x", hash.Sum(nil))
}

func save(path string, r *revision) error {
	state := stateFile{Version: stateVersion, origin: r.origin, Documents: []manifest.Saved{}, Checksum: checksum(r.Commit, r.documents)}
	for _, d := range r.documents {
		state.Documents = append(state.Documents, d.Saved())
	}
	return keyring.SaveState(path, state)
}

// load returns the stored revision, or nil if there is none.
func load(path string, parser *manifest.Parser) (*revision, error) {
	state, err := keyring.LoadState[stateFile](path, stateVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	r := &revision{origin: state.origin}
	for _, saved := range state.Documents {
		d, err := parser.Restore(saved.File, saved.Line, saved.Written)
		if err != nil {
			return nil, fmt.Errorf("%s is damaged: %w", path, err)
		}
		r.documents = append(r.documents, d)
	}
	if checksum(r.Commit, r.documents) != state.Checksum {
		return nil, fmt.Errorf("%s is damaged, or the encryption key of its Secrets is unavailable", path)
	}
	return r, nil
}
