package pki

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"k8s.io/client-go/util/keyutil"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

const (
	tokenKeyFile         = "sa.key"
	previousTokenKeyFile = "sa-previous.key"
	tokenKeyBits         = 2048
)

// TokenKeys returns the keys of service account tokens, creating an RSA key if there is none. The
// first key signs, and all verify. A corrupt key is an error, because a new key would invalidate every
// pod's token.
func (a *Authority) TokenKeys() ([]crypto.Signer, error) {
	current, err := readSigner(a.path(tokenKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		current, err = a.createTokenKey()
	}
	if err != nil {
		return nil, err
	}
	previous, err := readSigner(a.path(previousTokenKeyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return []crypto.Signer{current}, nil
	}
	return []crypto.Signer{current, previous}, err
}

func (a *Authority) createTokenKey() (crypto.Signer, error) {
	key, err := rsa.GenerateKey(rand.Reader, tokenKeyBits)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	return key, atomicfile.Write(a.path(tokenKeyFile), encode("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key)), 0o600)
}

func readSigner(file string) (crypto.Signer, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read key: %w", err)
	}
	key, err := keyutil.ParsePrivateKeyPEM(data)
	if err != nil {
		return nil, fmt.Errorf("read key %s: %w", file, err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("read key %s: a %T cannot sign", file, key)
	}
	return signer, nil
}
