// Package keyring manages the keys with which a node encrypts Secrets at rest.
//
// A key file has one key on each line, as 32 bytes in base64. The first is the active key, which
// encrypts; the others only decrypt. A sealed value has the format of kube-apiserver's secretbox
// provider, which names its key:
//
//	k8s:enc:secretbox:v1:ID:<nonce><ciphertext>
//
// The settings file in a node's state directory says where its key file is, so that any process can
// read and write the saved manifests (state.go) and archives (package sealedfile) without further
// configuration.
//
// A Keyring is immutable. All functions are safe for concurrent use.
package keyring

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/crypto/nacl/secretbox"
)

// Prefix starts every sealed value. The key's ID and a colon follow.
const Prefix = "k8s:enc:secretbox:v1:"

// IDLength is the number of hexadecimal digits in an ID.
const IDLength = 16

const (
	keySize   = 32
	nonceSize = 24
)

// An ID identifies a key without revealing it.
type ID string

type key [keySize]byte

func (k key) id() ID {
	sum := sha256.Sum256(k[:])
	return ID(hex.EncodeToString(sum[:IDLength/2]))
}

// A MissingKeyError is returned for a value that was sealed with a key that the keyring lacks.
type MissingKeyError struct {
	ID   ID
	File string // the key file
}

func (e *MissingKeyError) Error() string {
	return fmt.Sprintf("encrypted with key %s, which is not in %s", e.ID, e.File)
}

// A Keyring is the content of a key file: at least one key.
type Keyring struct {
	file string
	keys []key // the active one first
}

// Active returns the ID of the key that Seal uses.
func (r *Keyring) Active() ID { return r.keys[0].id() }

// IDs returns the IDs of all keys, the active one first.
func (r *Keyring) IDs() []ID {
	ids := make([]ID, len(r.keys))
	for i, k := range r.keys {
		ids[i] = k.id()
	}
	return ids
}

// Merge returns a keyring that can also open what previous can. previous may be nil.
func (r *Keyring) Merge(previous *Keyring) *Keyring {
	if previous == nil {
		return r
	}
	merged := &Keyring{file: r.file, keys: slices.Clone(r.keys)}
	for _, k := range previous.keys {
		if !slices.Contains(merged.keys, k) {
			merged.keys = append(merged.keys, k)
		}
	}
	return merged
}

// Seal encrypts plaintext with the active key.
func (r *Keyring) Seal(plaintext []byte) []byte {
	var nonce [nonceSize]byte
	_, _ = rand.Read(nonce[:]) // never fails
	out := append([]byte(Prefix+r.Active()+":"), nonce[:]...)
	return secretbox.Seal(out, plaintext, &nonce, (*[keySize]byte)(&r.keys[0]))
}

// Open decrypts a sealed value. The error is a *MissingKeyError if its key is unknown.
func (r *Keyring) Open(sealed []byte) ([]byte, error) {
	id, box, ok := Cut(sealed)
	if !ok || len(box) < nonceSize {
		return nil, errors.New("not an encrypted value")
	}
	i := slices.Index(r.IDs(), id)
	if i < 0 {
		return nil, &MissingKeyError{ID: id, File: r.file}
	}
	plaintext, ok := secretbox.Open(nil, box[nonceSize:], (*[nonceSize]byte)(box), (*[keySize]byte)(&r.keys[i]))
	if !ok {
		return nil, fmt.Errorf("a value encrypted with key %s is corrupt", id)
	}
	return plaintext, nil
}

// Cut splits a sealed value into the ID of its key and the rest. ok is false for any other data.
func Cut(sealed []byte) (id ID, rest []byte, ok bool) {
	rest, ok = bytes.CutPrefix(sealed, []byte(Prefix))
	if !ok || len(rest) <= IDLength || rest[IDLength] != ':' {
		return "", nil, false
	}
	if _, err := hex.AppendDecode(nil, rest[:IDLength]); err != nil {
		return "", nil, false
	}
	return ID(rest[:IDLength]), rest[IDLength+1:], true
}
