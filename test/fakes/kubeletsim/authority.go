package kubeletsim

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"time"
)

// An Authority is a test CA. Its methods panic on a host that is not a valid DNS name or IP
// address.
type Authority struct{ own *tls.Certificate }

// NewAuthority returns an Authority with a new key.
func NewAuthority() *Authority {
	return &Authority{sign(nil, &x509.Certificate{
		Subject: pkix.Name{CommonName: "kubeletsim"}, NotAfter: time.Now().AddDate(1, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})}
}

// PEM returns the CA certificate.
func (a *Authority) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.own.Leaf.Raw})
}

// Issue returns a certificate with a new key for the given DNS names and IP addresses.
func (a *Authority) Issue(hosts ...string) *tls.Certificate {
	return a.IssueUntil(a.own.Leaf.NotAfter, hosts...)
}

// IssueUntil is like Issue with an explicit expiry time.
func (a *Authority) IssueUntil(expiry time.Time, hosts ...string) *tls.Certificate {
	template := &x509.Certificate{Subject: pkix.Name{CommonName: hosts[0]}, NotAfter: expiry}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return sign(a.own, template)
}

func sign(issuer *tls.Certificate, template *x509.Certificate) *tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey))
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: must(x509.ParseCertificate(der))}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
