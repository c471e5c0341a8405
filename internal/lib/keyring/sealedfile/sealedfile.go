// Package sealedfile encrypts a node's snapshots and backups as a whole.
//
// The format is age's (age-encryption.org/v1), which detects truncation and reordering. Its file key
// is sealed with the node's active key, in a stanza of the type "holdfast".
package sealedfile

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

const (
	magic      = "age-encryption.org/"
	stanzaType = "holdfast"
)

// NewWriter returns a writer that encrypts to w if the node with that state directory encrypts, and
// otherwise passes the data through. Close completes the file and does not close w.
func NewWriter(w io.Writer, stateDir string) (io.WriteCloser, error) {
	settings, err := keyring.ReadSettings(stateDir)
	if err != nil {
		return nil, err
	}
	if !settings.Encrypts() {
		return plain{w}, nil
	}
	keys, err := keyring.Load(settings.KeyFile)
	if err != nil {
		return nil, err
	}
	return age.Encrypt(w, recipient{keys})
}

type plain struct{ io.Writer }

func (plain) Close() error { return nil }

// A Reader returns the content of a file that may be encrypted.
type Reader struct {
	io.Reader

	// Key is the key that the file is encrypted with, or "" if it is not encrypted.
	Key keyring.ID
}

// NewReader decrypts r if it is encrypted; only then does it read keyFile. The error is a
// *keyring.MissingKeyError if the key file lacks the key. A read fails if the file was modified.
func NewReader(r io.Reader, keyFile string) (*Reader, error) {
	buffered := bufio.NewReader(r)
	if start, _ := buffered.Peek(len(magic)); string(start) != magic { // a read reports the error
		return &Reader{Reader: buffered}, nil
	}
	keys, err := keyring.Load(keyFile)
	if err != nil {
		return nil, fmt.Errorf("the file is encrypted: %w", err)
	}
	id := &identity{keys: keys}
	content, err := age.Decrypt(buffered, id)
	if err != nil {
		return nil, err
	}
	return &Reader{Reader: content, Key: id.used}, nil
}

// recipient implements age.Recipient: it seals the random key with which age encrypts one file.
type recipient struct{ keys *keyring.Keyring }

func (r recipient) Wrap(fileKey []byte) ([]*age.Stanza, error) {
	// The argument is for people who need to know which key a file needs.
	return []*age.Stanza{{Type: stanzaType, Args: []string{string(r.keys.Active())}, Body: r.keys.Seal(fileKey)}}, nil
}

// identity implements age.Identity: it opens the file key that a recipient has sealed.
type identity struct {
	keys *keyring.Keyring
	used keyring.ID // the key that sealed the file key; set by Unwrap
}

func (i *identity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	for _, s := range stanzas {
		if s.Type == stanzaType {
			i.used, _, _ = keyring.Cut(s.Body)
			return i.keys.Open(s.Body)
		}
	}
	return nil, errors.New("the file was encrypted with age, not by Holdfast: decrypt it first")
}
