package certfile

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// issue creates a self-signed certificate.
func issue(t *testing.T, name string) (cert, key []byte, parsed *x509.Certificate) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Unix(0, 0), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	if parsed, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}), parsed
}

func write(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestPair follows a Pair through a series of changes to its files.
func TestPair(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
	oneCert, oneKey, _ := issue(t, "one")
	twoCert, twoKey, _ := issue(t, "two")
	var reloads []string
	p := NewPair(certFile, keyFile, func(err error) {
		if err == nil {
			reloads = append(reloads, "valid")
		} else {
			reloads = append(reloads, err.Error())
		}
	})
	for _, step := range []struct {
		name    string
		do      func()
		want    string // name in the expected certificate; empty for none
		err     string // substring of the expected error; empty for none
		reloads int    // total calls of onReload
	}{
		{"no files", func() {}, "", "tls.crt: no such file", 1},
		{"still none", func() {}, "", "tls.key: no such file", 1},
		{"both", func() { write(t, certFile, oneCert); write(t, keyFile, oneKey) }, "one", "", 2},
		{"the same", func() { write(t, certFile, oneCert) }, "one", "", 2},
		{"partly rotated", func() { write(t, certFile, twoCert) }, "one", "private key does not match public key", 3},
		{"fully rotated", func() { write(t, keyFile, twoKey) }, "two", "", 4},
		{"cut off", func() { write(t, keyFile, twoKey[:20]) }, "two", "failed to find any PEM data in key", 5},
		{"previous pair", func() { write(t, keyFile, twoKey) }, "two", "", 6},
		{"gone", func() { _ = os.Remove(keyFile) }, "two", "no such file", 7},
		{"a directory", func() { _ = os.Mkdir(keyFile, 0o700) }, "two", "is not a regular file", 8},
		{"too long", func() { _ = os.Remove(keyFile); write(t, keyFile, make([]byte, maxSize+1)) }, "two", "more than", 9},
	} {
		step.do()
		got, err := p.Certificate(), p.Err()
		name := ""
		if got != nil {
			name = got.Leaf.Subject.CommonName
		}
		if name != step.want || (err == nil) != (step.err == "") || (err != nil && !strings.Contains(err.Error(), step.err)) {
			t.Errorf("%s: got the certificate of %q and %v, want that of %q and %q", step.name, name, err, step.want, step.err)
		}
		if len(reloads) != step.reloads {
			t.Errorf("%s: %d reloads, want %d: %q", step.name, len(reloads), step.reloads, reloads)
		}
	}
}

// TestNotReadAgain checks that unchanged files are not read on every access.
func TestNotReadAgain(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ca.crt")
	onePEM, _, _ := issue(t, "one")
	twoPEM, _, _ := issue(t, "two")
	write(t, file, onePEM)
	p := NewPool(file, nil, nil)
	p.files.ctimeGranularity = 0
	first := p.CertPool()
	p.files.content = [][]byte{twoPEM} // so that any read calls onReload
	if p.CertPool() != first {
		t.Error("the file was read again, though it had not changed")
	}
	write(t, file, append(onePEM, twoPEM...))
	if p.CertPool() == first {
		t.Error("the file has changed and was not read again")
	}
}

func TestPool(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ca.crt")
	ownPEM, _, own := issue(t, "own")
	onePEM, _, one := issue(t, "one")
	twoPEM, _, two := issue(t, "two")
	p := NewPool(file, ownPEM, nil)
	for _, step := range []struct {
		name  string
		do    func()
		known []*x509.Certificate
		err   string
	}{
		{"no file", func() {}, []*x509.Certificate{own}, "no such file"},
		{"one", func() { write(t, file, onePEM) }, []*x509.Certificate{own, one}, ""},
		{"no certificate", func() { write(t, file, []byte("soon\n")) }, []*x509.Certificate{own, one}, "no PEM certificate"},
		{"another", func() { write(t, file, twoPEM) }, []*x509.Certificate{own, two}, ""},
		{"both", func() { write(t, file, append(onePEM, twoPEM...)) }, []*x509.Certificate{own, one, two}, ""},
	} {
		step.do()
		got, err := p.CertPool(), p.Err()
		want := x509.NewCertPool()
		for _, c := range step.known {
			want.AddCert(c)
		}
		if !got.Equal(want) || (err == nil) != (step.err == "") || (err != nil && !strings.Contains(err.Error(), step.err)) {
			t.Errorf("%s: got %v, expected CAs: %v, want %q", step.name, err, got.Equal(want), step.err)
		}
	}
}
