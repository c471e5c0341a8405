package pki

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
)

// load reads NAME.crt and NAME.key. The error is fs.ErrNotExist only if the certificate is missing;
// a certificate without its key is corrupt.
func (a *Authority) load(name string) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	certFile := a.path(name + ".crt")
	data, err := os.ReadFile(certFile)
	if err != nil {
		return nil, nil, fmt.Errorf("read certificate: %w", err)
	}

	block, _ := pem.Decode(data)
	if block == nil {
		return nil, nil, cmp.Or(credentialfile.CheckPlainPEM(certFile), fmt.Errorf("read certificate %s: no PEM block", certFile))
	}

	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, nil, fmt.Errorf("read certificate %s: %w", certFile, err)
	}

	key, err := readKey(a.path(name + ".key"))
	if err != nil {
		return nil, nil, fmt.Errorf("key of %s: %w", certFile, notMissing(err))
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, nil, fmt.Errorf("certificate %s does not match its key", certFile)
	}
	return cert, key, nil
}

// notMissing returns err in a form that does not match fs.ErrNotExist, so that a missing key is not taken
// for a missing certificate.
func notMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return errors.New(err.Error())
	}
	return err
}

// save writes the key first, so that a certificate on disk always has a key.
func (a *Authority) save(name string, certPEM []byte, key *ecdsa.PrivateKey) error {
	if err := a.saveKey(name, key); err != nil {
		return err
	}
	return atomicfile.Write(a.path(name+".crt"), certPEM, 0o644)
}

func (a *Authority) saveKey(name string, key *ecdsa.PrivateKey) error {
	data, err := encodeKey(key)
	if err != nil {
		return err
	}
	return atomicfile.Write(a.path(name+".key"), data, 0o600)
}

func newKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate a key: %w", err)
	}
	return key, nil
}

func encodeKey(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode a key: %w", err)
	}
	return encode("EC PRIVATE KEY", der), nil
}

// readKey reads an ECDSA key in any form that OpenSSL writes, because the CA may be the operator's own.
func readKey(file string) (*ecdsa.PrivateKey, error) {
	signer, err := readSigner(file)
	if err != nil {
		return nil, cmp.Or(credentialfile.CheckPlainPEM(file), err)
	}
	key, ok := signer.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("read key %s: want an ECDSA key", file)
	}
	return key, nil
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
