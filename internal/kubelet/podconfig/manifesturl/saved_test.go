package manifesturl

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFilesAsSaved(t *testing.T) {
	certificate, key, errCert := cert.GenerateSelfSignedCertKey("a.test", nil, nil)
	public, errPublic := x509.MarshalPKIXPublicKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public())
	if err := errors.Join(errCert, errPublic); err != nil {
		t.Fatal(err)
	}
	for form := range testkit.Pasted("") {
		save := func(content []byte) string {
			path := filepath.Join(t.TempDir(), "file")
			if err := os.WriteFile(path, []byte(testkit.Pasted(string(content))[form]), 0o600); err != nil {
				t.Fatal(err)
			}
			return path
		}
		s := Source{
			CAFile:           save(certificate),
			CertFile:         save(certificate),
			KeyFile:          save(key),
			BearerTokenFile:  save([]byte("abc\n")),
			SignatureKeyFile: save(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})),
		}
		if _, err := s.tlsConfig(); err != nil {
			t.Errorf("%s: %v", form, err)
		}
		if got, err := s.token(); err != nil || got != "abc" {
			t.Errorf("%s: got the token %q, %v", form, got, err)
		}
		if got, err := s.keys(); err != nil || len(got) != 1 {
			t.Errorf("%s: got %d keys, %v", form, len(got), err)
		}
	}
}
