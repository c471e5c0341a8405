package certfile

import (
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFilesAsSaved(t *testing.T) {
	cert, key, want := issue(t, "one")
	keys := testkit.Pasted(string(key))
	for form, text := range testkit.Pasted(string(cert)) {
		dir := t.TempDir()
		certFile, keyFile := filepath.Join(dir, "tls.crt"), filepath.Join(dir, "tls.key")
		write(t, certFile, []byte(text))
		write(t, keyFile, []byte(keys[form]))
		if pair := NewPair(certFile, keyFile, nil); pair.Err() != nil || !pair.Certificate().Leaf.Equal(want) {
			t.Errorf("%s: the pair lacks the certificate: %v", form, pair.Err())
		}
		if err := NewPool(certFile, nil, nil).Err(); err != nil {
			t.Errorf("%s: %v", form, err)
		}
	}
}
