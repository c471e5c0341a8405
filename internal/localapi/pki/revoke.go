package pki

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// A leaf's earlier certificates were not recorded, so they cannot be listed as revoked. Instead a
// revocation starts a new generation: a random value that is stored in NAME.generation, and in the
// subject of every certificate issued from then on. Certificates without it are rejected.
const generationSuffix = ".generation"

// ErrRevoked is returned by Verify for a certificate that was revoked.
var ErrRevoked = errors.New("the certificate was revoked")

// Verify returns ErrRevoked if cert was issued for the user of l before its last revocation. It
// does not check the signature.
func (l *Leaf) Verify(cert *x509.Certificate) error {
	generation := l.current.Load().cert.Subject.SerialNumber
	wasRevoked := generation != ""
	isSameUser := cert.Subject.CommonName == l.request.User
	if wasRevoked && isSameUser && cert.Subject.SerialNumber != generation {
		return ErrRevoked
	}
	return nil
}

// Revoke gives a leaf a new certificate and key, and revokes all its earlier certificates. After an
// error they remain valid.
func (a *Authority) Revoke(leaf *Leaf) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	generation := rand.Text()
	certPEM, keyPEM, err := a.create(leaf.request, generation)
	if err != nil {
		return err
	}
	if err := writeGeneration(a.cfg.Dir, leaf.request.File, generation); err != nil {
		return err
	}
	return a.activateLocked(leaf, certPEM, keyPEM)
}

// RevokeStored revokes the certificates with the base name file in a directory that no process
// uses. The next Issue creates a new certificate.
func RevokeStored(dir, file string) error { return writeGeneration(dir, file, rand.Text()) }

func writeGeneration(dir, file, generation string) error {
	return atomicfile.Write(filepath.Join(dir, file+generationSuffix), []byte(generation+"\n"), 0o600)
}

// readGeneration returns "" if the certificates with that base name were never revoked.
func (a *Authority) readGeneration(file string) (string, error) {
	data, err := os.ReadFile(a.path(file + generationSuffix))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read the revocation of certificate %q: %w", file, err)
	}
	return strings.TrimSpace(string(data)), nil
}
