package podcertificate

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
)

// A privateKey is a key generated for one certificate.
type privateKey struct {
	pem   []byte // PKCS #8
	proof []byte // proof of possession: an empty PKCS #10 request in DER
}

// newKey generates a projection's key. Generation cannot be interrupted and may take seconds, so the node runs one
// at a time. Each pod has at most one place in the queue, so a pod with many sources cannot starve other pods.
func (m *Manager) newKey(ctx context.Context, p *projection) (privateKey, error) {
	if err := p.turn.Acquire(ctx, 1); err != nil {
		return privateKey{}, err
	}
	defer p.turn.Release(1)
	if err := m.generating.Acquire(ctx, 1); err != nil {
		return privateKey{}, err
	}
	defer m.generating.Release(1)
	return m.generateKey(p.source.KeyType)
}

// generateKey generates a key of one of the API's key types.
func generateKey(keyType string) (privateKey, error) {
	signer, err := generate(keyType)
	if err != nil {
		return privateKey{}, fmt.Errorf("generate a key of type %q: %w", keyType, err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(signer)
	if err != nil {
		return privateKey{}, fmt.Errorf("encode the key: %w", err)
	}
	proof, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, signer)
	if err != nil {
		return privateKey{}, fmt.Errorf("create the proof of possession: %w", err)
	}
	return privateKey{pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), proof}, nil
}

func generate(keyType string) (crypto.Signer, error) {
	switch keyType {
	case "RSA3072":
		return rsa.GenerateKey(rand.Reader, 3072)
	case "RSA4096":
		return rsa.GenerateKey(rand.Reader, 4096)
	case "ECDSAP256":
		return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case "ECDSAP384":
		return ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	case "ECDSAP521":
		return ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	case "ED25519":
		_, key, err := ed25519.GenerateKey(rand.Reader)
		return key, err
	}
	return nil, errors.New("supported types are RSA3072, RSA4096, ECDSAP256, ECDSAP384, ECDSAP521 and ED25519")
}
