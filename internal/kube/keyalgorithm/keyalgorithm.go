// Package keyalgorithm generates the keys of a kubelet's certificates, by the names that the algorithms have in a
// KubeletConfiguration. It has no state.
package keyalgorithm

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"fmt"
	"slices"
	"strings"
)

// A Name names an algorithm and a key size.
type Name string

// The supported algorithms. Kubernetes also has ML-DSA, which needs Go 1.27.
const (
	ECDSAP256 Name = "ECDSA-P256"
	ECDSAP384 Name = "ECDSA-P384"
	RSA2048   Name = "RSA-2048"
	RSA3072   Name = "RSA-3072"
	RSA4096   Name = "RSA-4096"
)

var generators = map[Name]func() (crypto.Signer, error){
	ECDSAP256: func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) },
	ECDSAP384: func() (crypto.Signer, error) { return ecdsa.GenerateKey(elliptic.P384(), rand.Reader) },
	RSA2048:   func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 2048) },
	RSA3072:   func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 3072) },
	RSA4096:   func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, 4096) },
}

// Names returns the supported algorithms, sorted.
func Names() []string {
	var names []string
	for name := range generators {
		names = append(names, string(name))
	}
	slices.Sort(names)
	return names
}

// Check returns an error unless the algorithm is supported.
func (n Name) Check() error {
	if generators[n] == nil {
		return fmt.Errorf("%q is not supported: use one of %s", n, strings.Join(Names(), ", "))
	}
	return nil
}

// Generate returns a new private key.
func (n Name) Generate() (crypto.Signer, error) {
	if err := n.Check(); err != nil {
		return nil, err
	}
	return generators[n]()
}

// Of returns the algorithm of a key, or "" if it is neither ECDSA nor RSA.
func Of(key crypto.PublicKey) Name {
	switch key := key.(type) {
	case *ecdsa.PublicKey:
		return Name(fmt.Sprintf("ECDSA-P%d", key.Params().BitSize))
	case *rsa.PublicKey:
		return Name(fmt.Sprintf("RSA-%d", key.N.BitLen()))
	default:
		return ""
	}
}
