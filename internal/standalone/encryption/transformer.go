package encryption

import (
	"context"
	"fmt"
	"sync/atomic"

	"k8s.io/apiserver/pkg/storage/value"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
)

// A transformer encrypts and decrypts the Secrets in the store. Unlike upstream's, its keys can
// change, or be missing, while the API runs. It is safe for concurrent use.
type transformer struct {
	settings keyring.Settings
	keys     atomic.Pointer[keyring.Keyring] // nil until the key file was read
}

// TransformFromStorage implements value.Transformer. A value is stale if it would be written
// differently now.
func (t *transformer) TransformFromStorage(_ context.Context, data []byte, _ value.Context) (out []byte, stale bool, err error) {
	id, _, sealed := keyring.Cut(data)
	if !sealed {
		return data, t.settings.Encrypts(), nil
	}
	keys, err := t.keyring()
	if err != nil {
		return nil, false, err
	}
	out, err = keys.Open(data)
	stale = !t.settings.Encrypts() || id != keys.Active()
	return out, stale, err
}

// TransformToStorage implements value.Transformer. It never falls back to plaintext.
func (t *transformer) TransformToStorage(_ context.Context, data []byte, _ value.Context) ([]byte, error) {
	if !t.settings.Encrypts() {
		return data, nil
	}
	keys, err := t.keyring()
	if err != nil {
		return nil, err
	}
	return keys.Seal(data), nil
}

func (t *transformer) keyring() (*keyring.Keyring, error) {
	keys := t.keys.Load()
	if keys == nil {
		return nil, fmt.Errorf("the encryption key file %s is unavailable", t.settings.KeyFile)
	}
	return keys, nil
}
