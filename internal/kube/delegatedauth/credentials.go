package delegatedauth

import (
	"crypto/x509"
	"net/http"
	"slices"
	"strings"

	authenticationv1 "k8s.io/api/authentication/v1"
)

// A User is the identity of a client.
type User = authenticationv1.UserInfo

// Anonymous returns the identity of a client without credentials.
func Anonymous() User {
	return User{Username: "system:anonymous", Groups: []string{"system:unauthenticated"}}
}

// BearerToken returns the bearer token in the Authorization header, or "".
func BearerToken(header http.Header) string {
	scheme, token, _ := strings.Cut(strings.TrimSpace(header.Get("Authorization")), " ")
	if !strings.EqualFold(scheme, "bearer") {
		return ""
	}
	return token
}

// VerifyClientChain checks that a certificate chain, leaf first and not empty, leads to one of
// roots and is valid for client authentication.
func VerifyClientChain(chain []*x509.Certificate, roots *x509.CertPool) error {
	opts := x509.VerifyOptions{Roots: roots, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	_, err := chain[0].Verify(opts)
	return err
}

// CertificateUser returns the identity in a verified client certificate: the common name is the
// user name, and the organizations are the groups. Appending to the groups is safe.
func CertificateUser(cert *x509.Certificate) User {
	return User{Username: cert.Subject.CommonName, Groups: slices.Clip(cert.Subject.Organization)}
}
