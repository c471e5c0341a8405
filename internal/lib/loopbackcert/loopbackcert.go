// Package loopbackcert creates the certificates with which one process of a node authenticates itself to another.
//
// A listener does not prove that it gets the connections to its port, because a firewall rule can send them to a pod.
// So a server on loopback has a certificate of its own, and its clients trust only that certificate.
package loopbackcert

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"time"
)

// A Pair is a self-signed certificate and its key, both in PEM format.
type Pair struct{ Cert, Key []byte }

// New returns a pair for 127.0.0.1 and for further DNS names. It is valid whatever the clock says.
func New(names ...string) (Pair, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return Pair{}, err
	}
	template := &x509.Certificate{
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 0, 0, 0, 0, time.UTC),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: names,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		return Pair{}, err
	}

	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return Pair{}, err
	}
	return Pair{
		Cert: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		Key:  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}, nil
}

// ServerConfig returns the configuration of a server that presents the pair.
func (p Pair) ServerConfig() (*tls.Config, error) {
	certificate, err := tls.X509KeyPair(p.Cert, p.Key)
	return &tls.Config{Certificates: []tls.Certificate{certificate}}, err
}
