package certmanager

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"time"

	certutil "k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
)

// signOwn returns, in PEM, a serving certificate for a year and its key. As upstream's, the certificate is followed by
// that of a CA whose key is discarded, so a client that trusts the file trusts nothing else. client-go's generator
// has only RSA-2048.
func signOwn(node string, algorithm keyalgorithm.Name) (chain, key []byte, err error) {
	caKey, err := generateKey(algorithm)
	if err != nil {
		return nil, nil, err
	}
	leafKey, err := generateKey(algorithm)
	if err != nil {
		return nil, nil, err
	}

	now := time.Now()
	template := func(name string) *x509.Certificate {
		notBefore := now.Add(-time.Hour) // for clients whose clock is behind
		return &x509.Certificate{
			Subject:   pkix.Name{CommonName: fmt.Sprintf("%s@%d", name, now.Unix())},
			NotBefore: notBefore, NotAfter: notBefore.Add(365 * 24 * time.Hour),
			KeyUsage: x509.KeyUsageDigitalSignature, BasicConstraintsValid: true,
		}
	}
	ca := template(node + "-ca")
	ca.IsCA = true
	ca.KeyUsage |= x509.KeyUsageCertSign
	leaf := template(node)
	leaf.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	if isRSA(leafKey) {
		leaf.KeyUsage |= x509.KeyUsageKeyEncipherment
	}
	if ip := net.ParseIP(node); ip != nil {
		leaf.IPAddresses = []net.IP{ip}
	} else {
		leaf.DNSNames = []string{node}
	}

	ca, err = sign(ca, caKey, ca, caKey)
	if err != nil {
		return nil, nil, err
	}
	leaf, err = sign(leaf, leafKey, ca, caKey)
	if err != nil {
		return nil, nil, err
	}
	chain, err = certutil.EncodeCertificates(leaf, ca)
	return chain, leafKey.PEM, err
}

func sign(template *x509.Certificate, key PendingKey, ca *x509.Certificate, caKey PendingKey) (*x509.Certificate, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, ca, key.Public(), caKey.Signer)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificate(der)
}
