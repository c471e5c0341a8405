package pki

import (
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"os"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// This file handles the CA certificate and the token key that earlier releases have created.

// isGeneratedWithExpiry reports whether an earlier release has created the CA with a limited validity.
func isGeneratedWithExpiry(cert *x509.Certificate) bool {
	hasLimitedValidity := cert.NotBefore.After(earliest) || cert.NotAfter.Before(never)
	return generated(cert) && hasLimitedValidity
}

// generated reports whether this package created the CA, rather than the user.
func generated(cert *x509.Certificate) bool {
	return cert.Subject.String() == (pkix.Name{CommonName: authorityName}).String() && cert.CheckSignatureFrom(cert) == nil
}

// UseRSATokenKey replaces the ECDSA token key of a node from 0.2.0 or earlier by an RSA key. The old
// key is retained to verify the tokens that it signed.
func (a *Authority) UseRSATokenKey() error {
	keys, err := a.TokenKeys()
	if err != nil {
		return err
	}
	if _, ok := keys[0].(*rsa.PrivateKey); ok {
		return nil
	}
	data, err := os.ReadFile(a.path(tokenKeyFile))
	if err != nil {
		return err
	}
	if err := atomicfile.Write(a.path(previousTokenKeyFile), data, 0o600); err != nil {
		return err
	}
	_, err = a.createTokenKey()
	return err
}
