package replicas

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
)

// protocol names the stream's format in ALPN. It must change when a field of store.Record changes
// its name or meaning; replicas of different versions then work independently until the rollout
// ends.
const protocol = "holdfast-metrics-replica/1"

// An id is the digest of a replica's public key. It is short enough to be part of an annotation's key.
type id string

func idOf(c *x509.Certificate) id {
	sum := sha256.Sum224(c.RawSubjectPublicKeyInfo)
	return id(hex.EncodeToString(sum[:]))
}

// An identity is a key that never leaves the process. The certificate is only a carrier for it.
type identity struct {
	id          id
	certificate tls.Certificate
}

func newIdentity() (identity, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return identity{}, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		return identity{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return identity{}, err
	}
	return identity{idOf(leaf), tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}}, nil
}

// tlsConfig returns the configuration for either end of a connection to a replica that accept
// approves.
func (i *identity) tlsConfig(accept func(id) bool) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{protocol},
		Certificates:           []tls.Certificate{i.certificate},
		ClientAuth:             tls.RequireAnyClientCert,
		SessionTicketsDisabled: true,
		InsecureSkipVerify:     true, // there is no CA; VerifyConnection checks the key itself
		VerifyConnection: func(state tls.ConnectionState) error {
			if !accept(idOf(state.PeerCertificates[0])) {
				return errors.New("the peer's key does not match the Lease")
			}
			return nil
		},
	}
}
