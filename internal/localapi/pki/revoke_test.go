package pki

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestRevoke(t *testing.T) {
	dir, now := t.TempDir(), Epoch
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var authority *Authority
	var admin *Leaf
	restart := func() {
		t.Helper()
		var err error
		authority, err = Open(Config{Dir: dir, Now: func() time.Time { return now }})
		must(err)
		admin, err = authority.Issue(Request{File: "admin", User: "admin"})
		must(err)
	}
	var valid, revoked []*x509.Certificate
	// check adds the current certificate to the valid ones, and verifies all.
	check := func(when string) {
		t.Helper()
		valid = append(valid, admin.TLS().Leaf)
		for i, cert := range valid {
			if err := admin.Verify(cert); err != nil {
				t.Errorf("%s: valid certificate %d: %v", when, i, err)
			}
		}
		for i, cert := range revoked {
			if err := admin.Verify(cert); !errors.Is(err, ErrRevoked) {
				t.Errorf("%s: revoked certificate %d: got %v", when, i, err)
			}
		}
	}
	renew := func() {
		t.Helper()
		now = now.Add(DefaultLifetime * 3 / 4)
		_, err := authority.Renew()
		must(err)
	}

	restart()
	check("at first")
	renew()
	check("after a renewal")

	must(authority.Revoke(admin))
	revoked, valid = valid, nil
	check("after the revocation")
	renew()
	check("after the next renewal")
	must(os.Remove(filepath.Join(dir, "admin.crt")))
	restart()
	check("after losing the certificate")

	_, _, err := authority.create(admin.request, "never recorded")
	must(err)
	restart()
	check("after a crash during a revocation")

	must(RevokeStored(dir, "admin"))
	revoked, valid = append(revoked, valid...), nil
	restart()
	check("after a revocation while stopped")

	other, err := authority.Issue(Request{File: "other", User: "other"})
	must(err)
	if err := admin.Verify(other.TLS().Leaf); err != nil {
		t.Errorf("another user's certificate: %v", err)
	}
}
