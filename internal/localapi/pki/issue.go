package pki

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"
)

// A Request describes a certificate.
type Request struct {
	// File is the base name of the two files, such as "apiserver".
	File string
	// User and Groups become the common name and the organizations, which are the holder's identity
	// in the API.
	User   string
	Groups []string
	// Names are the host names and IP addresses of a server. A request without names is for a
	// client certificate.
	Names []string
	// MoreNames returns further names that can change. It is called at each Renew. May be nil.
	MoreNames func() []string
}

// A Pair is a certificate and its key, in memory and on disk.
type Pair struct {
	Cert, Key         []byte // PEM
	CertFile, KeyFile string
}

// A Leaf is a certificate that Renew reissues before it expires. Its methods may be called concurrently with
// Renew.
type Leaf struct {
	request Request
	current atomic.Pointer[issued]
}

// issued is one version of a Leaf.
type issued struct {
	pair Pair
	cert *x509.Certificate
	tls  *tls.Certificate
}

// Pair returns the current certificate and key.
func (l *Leaf) Pair() Pair { return l.current.Load().pair }

// TLS returns the current certificate for a handshake.
func (l *Leaf) TLS() *tls.Certificate { return l.current.Load().tls }

// Issue returns the stored certificate for r if it is still valid, or else a new certificate. A corrupt
// certificate is replaced silently, since no client depends on it. Later calls of Renew include the result.
func (a *Authority) Issue(r Request) (*Leaf, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	leaf := &Leaf{request: r}
	generation, err := a.readGeneration(r.File)
	if err != nil {
		return nil, err
	}
	cert, key, err := a.load(r.File)
	if err != nil || cert.Subject.SerialNumber != generation || !a.satisfies(cert, r.template()) {
		return leaf, a.replaceLocked(leaf, generation)
	}
	keyPEM, err := encodeKey(key)
	if err != nil {
		return nil, err
	}
	return leaf, a.activateLocked(leaf, encode("CERTIFICATE", cert.Raw), keyPEM)
}

// Renew reissues the certificates that are due and returns their base names. A certificate that cannot be
// reissued is left unchanged.
func (a *Authority) Renew() (renewed []string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var errs []error
	for _, leaf := range a.leaves {
		cert := leaf.current.Load().cert
		if a.satisfies(cert, leaf.request.template()) {
			continue
		}
		if err := a.replaceLocked(leaf, cert.Subject.SerialNumber); err != nil {
			errs = append(errs, err)
			continue
		}
		renewed = append(renewed, leaf.request.File)
	}
	return renewed, errors.Join(errs...)
}

// replaceLocked issues a new certificate, with a new key.
func (a *Authority) replaceLocked(leaf *Leaf, generation string) error {
	certPEM, keyPEM, err := a.create(leaf.request, generation)
	if err != nil {
		return err
	}
	return a.activateLocked(leaf, certPEM, keyPEM)
}

// create signs and stores a certificate with a new key. generation changes with each revocation;
// see generationSuffix.
func (a *Authority) create(r Request, generation string) (certPEM, keyPEM []byte, err error) {
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}

	template := r.template()
	template.Subject.SerialNumber = generation
	template.SerialNumber, err = newSerial()
	if err != nil {
		return nil, nil, err
	}

	template.NotBefore = a.cert.NotBefore
	template.NotAfter = a.now().Add(a.cfg.Lifetime)
	if template.NotAfter.After(a.cert.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}

	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, nil, fmt.Errorf("sign certificate %q: %w", r.File, err)
	}
	keyPEM, err = encodeKey(key)
	if err != nil {
		return nil, nil, err
	}
	certPEM = encode("CERTIFICATE", der)
	return certPEM, keyPEM, a.save(r.File, certPEM, key)
}

// activateLocked makes a stored certificate the leaf's current certificate.
func (a *Authority) activateLocked(leaf *Leaf, certPEM, keyPEM []byte) error {
	file := leaf.request.File
	pair, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return fmt.Errorf("use certificate %q: %w", file, err)
	}
	leaf.current.Store(&issued{
		pair: Pair{Cert: certPEM, Key: keyPEM, CertFile: a.path(file + ".crt"), KeyFile: a.path(file + ".key")},
		cert: pair.Leaf,
		tls:  &pair,
	})
	if !slices.Contains(a.leaves, leaf) {
		a.leaves = append(a.leaves, leaf)
	}
	return nil
}

// template returns the certificate for r, without dates.
func (r Request) template() *x509.Certificate {
	names := slices.Clone(r.Names)
	if r.MoreNames != nil {
		names = append(names, r.MoreNames()...)
	}

	usage := x509.ExtKeyUsageClientAuth
	if len(names) > 0 {
		usage = x509.ExtKeyUsageServerAuth
	}

	t := &x509.Certificate{
		Subject:     pkix.Name{CommonName: r.User, Organization: r.Groups},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{usage},
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if ip := net.ParseIP(name); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, name)
		}
	}
	return t
}

// satisfies reports whether cert is signed by the CA, is not due for renewal, and has the subject
// and all names of want. A certificate that expires too late, because the clock was ahead, is
// accepted: a clock that resets at each boot must not shorten it.
func (a *Authority) satisfies(cert, want *x509.Certificate) bool {
	// A certificate that expires with its CA is never due, because a renewal could not extend it.
	isDue := !a.now().Before(a.renewal(cert)) && cert.NotAfter.Before(a.cert.NotAfter)
	startsTooLate := cert.NotBefore.After(a.cert.NotBefore)
	if isDue || startsTooLate {
		return false
	}

	isFromCA := bytes.Equal(cert.RawIssuer, a.cert.RawSubject) && cert.CheckSignatureFrom(a.cert) == nil
	hasSubject := cert.Subject.CommonName == want.Subject.CommonName &&
		slices.Equal(sorted(cert.Subject.Organization), sorted(want.Subject.Organization))
	hasUsage := slices.Equal(cert.ExtKeyUsage, want.ExtKeyUsage)
	hasNames := containsAll(cert.DNSNames, want.DNSNames) &&
		containsAll(ipStrings(cert.IPAddresses), ipStrings(want.IPAddresses))
	return isFromCA && hasSubject && hasUsage && hasNames
}

// renewal returns when a certificate is due for renewal.
func (a *Authority) renewal(cert *x509.Certificate) time.Time {
	return cert.NotAfter.Add(-a.cfg.Lifetime / 3)
}

// A Certificate describes a certificate for display.
type Certificate struct {
	Name    string    // "ca", or the request's File
	File    string    // path of the certificate
	Expires time.Time // zero: never
	Names   []string  // host names and addresses of a server certificate
}

// Certificates returns the CA, followed by the issued certificates sorted by name.
func (a *Authority) Certificates() []Certificate {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := []Certificate{describe("ca", a.CertFile(), a.cert)}
	for _, leaf := range a.leaves {
		current := leaf.current.Load()
		list = append(list, describe(leaf.request.File, current.pair.CertFile, current.cert))
	}
	slices.SortFunc(list[1:], func(x, y Certificate) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

func describe(name, file string, cert *x509.Certificate) Certificate {
	c := Certificate{Name: name, File: file, Names: append(slices.Clone(cert.DNSNames), ipStrings(cert.IPAddresses)...)}
	if cert.NotAfter.Before(never) {
		c.Expires = cert.NotAfter
	}
	return c
}

// warnBefore is how long before a user-provided CA expires that Problems reports it.
const warnBefore = 365 * 24 * time.Hour

// Problems returns what an operator must fix: certificates that are overdue for renewal, and a
// user-provided CA that expires soon or is not valid yet.
func (a *Authority) Problems() []error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var errs []error
	now := a.cfg.Now()
	if end := a.cert.NotAfter; end.Before(never) && now.Add(warnBefore).After(end) {
		errs = append(errs, fmt.Errorf("the CA %s expires on %s: replace it and its key, or move %s away to get a new one, and fetch every kubeconfig again",
			a.CertFile(), end.Format(time.DateOnly), a.cfg.Dir))
	}

	if now.Before(a.cert.NotBefore) {
		errs = append(errs, fmt.Errorf("the clock says %s and the CA %s is valid from %s: set the clock",
			now.UTC().Format(time.DateTime+" UTC"), a.CertFile(), a.cert.NotBefore.Format(time.DateOnly)))
	}

	for _, leaf := range a.leaves {
		current := leaf.current.Load()
		end := current.cert.NotAfter
		isRenewable := end.Before(a.cert.NotAfter)
		// Renewal is due in the last third of the lifetime, and overdue after half of that period.
		overdueAt := end.Add(-a.cfg.Lifetime / 6)
		if isRenewable && a.now().After(overdueAt) {
			errs = append(errs, fmt.Errorf("certificate %s expires on %s and was not renewed: see the log", current.pair.CertFile, end.Format(time.DateTime+" UTC")))
		}
	}
	return errs
}

func sorted(list []string) []string { return slices.Sorted(slices.Values(list)) }

func containsAll(have, want []string) bool {
	return !slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(have, w) })
}

func ipStrings(ips []net.IP) []string {
	out := make([]string, 0, len(ips))
	for _, ip := range ips {
		out = append(out, ip.String())
	}
	return out
}
