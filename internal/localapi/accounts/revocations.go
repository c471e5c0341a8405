package accounts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// Revocations lists the UIDs of the accounts that were revoked. The list is a file outside the store, because a
// restored store has the accounts of its own time. It is safe for concurrent use.
type Revocations struct {
	path string

	mu   sync.Mutex // guards uids, and orders the writes of the file
	uids []string
}

// ReadRevocations reads the list from the API's directory of certificates.
func ReadRevocations(pkiDir string) (*Revocations, error) {
	path := filepath.Join(pkiDir, "revoked-accounts")
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the revoked accounts: %w", err)
	}
	return &Revocations{path: path, uids: strings.Fields(string(data))}, nil
}

// Has reports whether the account with this UID was revoked. A later account of the same name has another UID.
func (r *Revocations) Has(uid types.UID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.uids, string(uid))
}

// Add records a revocation. After an error, the next call writes this revocation too.
func (r *Revocations) Add(uid types.UID) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.uids, string(uid)) {
		r.uids = append(r.uids, string(uid))
	}
	if err := atomicfile.Write(r.path, []byte(strings.Join(r.uids, "\n")+"\n"), 0o600); err != nil {
		return fmt.Errorf("record the revocation: %w", err)
	}
	return nil
}
