package manifesturl

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// stateVersion is the version of the state file.
const stateVersion = 1

// stateFile is the on-disk form of the active documents.
type stateFile struct {
	Version   int       `json:"version"`
	Address   string    `json:"address"`
	WrittenAt time.Time `json:"answered,omitzero"`
	// The validators are those of the last response. They are empty if that response had a problem.
	validators
	Documents []savedDocument `json:"documents"`
	// Signed contains the responses that provided the active documents, if signatures are required.
	Signed []*signed `json:"signed,omitempty"`
}

type savedDocument struct {
	manifest.Saved

	Signed *int `json:"signed,omitempty"` // index into stateFile.Signed
}

// restore loads the saved documents. If they are unusable it logs the error, and the set stays
// unknown until the URL responds. The only error it returns is statefile.ErrNewer.
func (u *URL) restore() error {
	if u.cfg.StateFile == "" {
		return nil
	}
	saved, active, err := u.load()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, statefile.ErrNewer):
		return err
	case err != nil:
		u.log.Warn("cannot use the saved manifests; running pods are left unchanged until the URL responds", "err", err)
		return nil
	}

	u.state = state{active: active, known: true}
	// A restored state has no problems, so it needs neither a previous state nor a time to date them.
	u.state = u.state.deriveSet(state{}, time.Time{})
	if saved.Address == u.address {
		u.validators = saved.validators
	}
	if data, err := u.cfg.Source.keyFile(); err == nil {
		u.keySum = sha256.Sum256(data)
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	s := &u.mu.state
	s.Set = u.state.set
	s.Restored = true
	s.LastGood = saved.WrittenAt
	s.ETag = u.validators.ETag
	return nil
}

// Saved returns the content of a state file, for a node that is not running. If the file does not
// exist, the set is unknown.
func Saved(path string, parser *manifest.Parser) (State, error) {
	s, err := keyring.LoadState[stateFile](path, stateVersion)
	if errors.Is(err, fs.ErrNotExist) {
		return State{}, nil
	}
	if err != nil {
		return State{}, err
	}
	saved := State{Address: s.Address, Restored: true, LastGood: s.WrittenAt, ETag: s.ETag, Set: Set{Known: true}}
	for _, sd := range s.Documents {
		d, err := parser.Restore(sd.File, sd.Line, sd.Written)
		if err != nil {
			return State{}, fmt.Errorf("%s: %w", path, err)
		}
		saved.Documents = append(saved.Documents, d)
	}
	return saved, nil
}

// load restores all documents of the state file, or none.
func (u *URL) load() (stateFile, map[manifest.Key]entry, error) {
	s, err := keyring.LoadState[stateFile](u.cfg.StateFile, stateVersion)
	if err != nil {
		return s, nil, err
	}
	responses, err := u.verify(s.Signed)
	if err != nil {
		return s, nil, fmt.Errorf("%s: %w", u.cfg.StateFile, err)
	}
	if responses != nil && len(s.Documents) == 0 {
		return s, nil, fmt.Errorf("%s contains no signed documents", u.cfg.StateFile)
	}

	active := map[manifest.Key]entry{}
	for _, sd := range s.Documents {
		e, err := u.restoreEntry(sd, responses)
		if err != nil {
			return s, nil, fmt.Errorf("%s: %w", u.cfg.StateFile, err)
		}
		active[e.document.Key] = e
	}
	return s, active, nil
}

// verified is a response with a valid signature, and its documents.
type verified struct {
	*signed
	documents map[manifest.Key]manifest.Document
}

// verify checks the signatures of saved responses again, because the keys may have changed and the
// disk is trusted no more than the server. It returns nil if signatures are not required.
func (u *URL) verify(responses []*signed) ([]verified, error) {
	keys, err := u.cfg.Source.keys()
	if keys == nil || err != nil {
		return nil, err
	}
	all := []verified{}
	for _, resp := range responses {
		if resp == nil {
			return nil, errors.New("a signed response is missing")
		}
		if err := keys.verify(resp.Body, resp.Signature); err != nil {
			return nil, err
		}
		v := verified{resp, map[manifest.Key]manifest.Document{}}
		parsed := u.cfg.Parser.ParseResponse(responseName, resp.Body)
		for _, d := range parsed.Documents {
			v.documents[d.Key] = d
		}
		all = append(all, v)
	}
	return all, nil
}

// restoreEntry restores a saved document. If signatures are required, the document must match its
// signed response.
func (u *URL) restoreEntry(sd savedDocument, responses []verified) (entry, error) {
	d, err := u.cfg.Parser.Restore(sd.File, sd.Line, sd.Written)
	if err != nil {
		return entry{}, err
	}
	if responses == nil {
		return entry{document: d}, nil
	}

	index := -1
	if sd.Signed != nil {
		index = *sd.Signed
	}
	if index < 0 || index >= len(responses) {
		return entry{}, fmt.Errorf("%s is not signed", d.Key)
	}
	from := responses[index]
	if was, ok := from.documents[d.Key]; !ok || !sameContent(was, d) {
		return entry{}, fmt.Errorf("%s differs from the signed document", d.Key)
	}
	return entry{document: d, signed: from.signed}, nil
}

// save writes the active documents if they changed. A failure is logged and retried after the next
// request.
func (u *URL) save() {
	if u.cfg.StateFile == "" || !u.state.known {
		return
	}
	s := stateFile{Version: stateVersion, Address: u.address, validators: u.validators, Documents: []savedDocument{}}
	index := map[*signed]int{}
	for _, d := range u.state.set.Documents {
		sd := savedDocument{Saved: d.Saved()}
		if from := u.state.active[d.Key].signed; from != nil {
			if _, ok := index[from]; !ok {
				index[from] = len(s.Signed)
				s.Signed = append(s.Signed, from)
			}
			sd.Signed = new(index[from])
		}
		s.Documents = append(s.Documents, sd)
	}

	if err := u.writeIfChanged(s); err != nil {
		u.log.Error("cannot save the documents of the manifest URL", "err", err)
	}
}

// writeIfChanged writes the state file, unless it already has the content of s.
func (u *URL) writeIfChanged(s stateFile) error {
	// The comparison leaves out the time of writing, which always differs.
	content, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if bytes.Equal(content, u.saved) {
		return nil
	}

	s.WrittenAt = time.Now().UTC().Truncate(time.Second)
	if err := keyring.SaveState(u.cfg.StateFile, s); err != nil {
		return err
	}
	u.saved = content
	return nil
}
