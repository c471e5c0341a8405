// Package pki manages the certificates and keys of one Holdfast instance.
//
// It owns one directory (mode 0700) that contains the CA in ca.crt and ca.key, the key for service
// account tokens in sa.key, and NAME.crt and NAME.key for each issued certificate. Keys have mode
// 0600. Issue and Renew retain a valid certificate, and reissue one that lacks a name or is past
// two thirds of its lifetime.
//
// No certificate depends on a correct clock. All are valid from 1970, where the clock of a host
// without a real-time clock starts. The CA never expires, and the lifetime of the others is counted
// from Epoch at the earliest.
//
// Only one process may use a directory. The methods of an Authority may be called concurrently.
package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// DefaultLifetime is the lifetime of a certificate, as in kubeadm.
const DefaultLifetime = 365 * 24 * time.Hour

var (
	// Epoch is a date known to be in the past. A clock before it is wrong.
	Epoch = time.Date(2026, time.October, 1, 0, 0, 0, 0, time.UTC)
	// earliest is the earliest time that a host's clock can show.
	earliest = time.Unix(0, 0).UTC()
	// never is X.509's date for a certificate that does not expire (RFC 5280, 4.1.2.5).
	never = time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC)
)

// authorityName is the subject of the CAs that this package creates.
const authorityName = "holdfast"

// Config configures an Authority.
type Config struct {
	// Dir contains the files. Required.
	Dir string
	// Lifetime is how long an issued certificate is valid. It is renewed when a third of that
	// remains. Default: DefaultLifetime.
	Lifetime time.Duration
	// Now is the clock. Default: time.Now.
	Now func() time.Time
}

// An Authority is a CA that stores the certificates it signs.
type Authority struct {
	cfg  Config
	cert *x509.Certificate
	key  crypto.Signer
	pem  []byte

	mu     sync.Mutex // guards leaves, and writes to the directory
	leaves []*Leaf
}

// Open loads the CA in the directory, or creates one.
func Open(cfg Config) (*Authority, error) {
	if cfg.Lifetime == 0 {
		cfg.Lifetime = DefaultLifetime
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the certificate directory: %w", err)
	}

	a := &Authority{cfg: cfg}
	cert, key, err := a.load("ca")
	switch {
	case errors.Is(err, fs.ErrNotExist):
		key, err = newKey()
		if err != nil {
			return nil, err
		}
		if err := a.sign(key); err != nil {
			return nil, err
		}
		return a, a.save("ca", a.pem, key)
	case err != nil:
		return nil, fmt.Errorf("%w (to start with a new CA, move %s away; every kubeconfig must then be fetched again)", err, cfg.Dir)
	case !cert.IsCA:
		return nil, fmt.Errorf("certificate %s is not a CA certificate (to start with a new CA, move %s away)", a.path("ca.crt"), cfg.Dir)
	}

	a.cert = cert
	a.key = key
	a.pem = encode("CERTIFICATE", cert.Raw)
	return a, nil
}

// sign creates the CA's self-signed certificate.
func (a *Authority) sign(key *ecdsa.PrivateKey) error {
	serial, err := newSerial()
	if err != nil {
		return err
	}

	template := &x509.Certificate{
		SerialNumber: serial, NotBefore: earliest, NotAfter: never,
		Subject:               pkix.Name{CommonName: authorityName},
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return fmt.Errorf("sign the CA certificate: %w", err)
	}

	a.cert, err = x509.ParseCertificate(der)
	if err != nil {
		return fmt.Errorf("parse the CA certificate: %w", err)
	}
	a.key = key
	a.pem = encode("CERTIFICATE", der)
	return nil
}

// CertPEM returns the CA's certificate.
func (a *Authority) CertPEM() []byte { return a.pem }

// CertFile returns the path of the CA's certificate.
func (a *Authority) CertFile() string { return a.path("ca.crt") }

// KeyFile returns the path of the CA's private key.
func (a *Authority) KeyFile() string { return a.path("ca.key") }

// ClockErr returns the result of CheckClock for the configured clock.
func (a *Authority) ClockErr() error { return CheckClock(a.cfg.Now()) }

// CheckClock returns an error for a clock that is before Epoch.
func CheckClock(now time.Time) error {
	if !now.Before(Epoch) {
		return nil
	}
	return fmt.Errorf("the clock says %s, which is in the past: set it; pods keep running, but tokens issued until then expire when it is corrected",
		now.UTC().Format(time.DateTime+" UTC"))
}

// now returns the time for certificate dates, which is never before Epoch.
func (a *Authority) now() time.Time {
	if now := a.cfg.Now(); now.After(Epoch) {
		return now
	}
	return Epoch
}

func newSerial() (*big.Int, error) {
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 126))
	if err != nil {
		return nil, fmt.Errorf("generate a serial number: %w", err)
	}
	return serial, nil
}

func (a *Authority) path(name string) string { return filepath.Join(a.cfg.Dir, name) }
