package pki

import (
	"crypto/x509"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// Upstream's components also read these files, so a form that they cannot read must be reported with its cause.
func TestOwnCAAsSaved(t *testing.T) {
	unreadable := []string{"byte order mark", "UTF-16LE", "UTF-16BE", "indented"}
	for _, name := range []string{"ca.crt", "ca.key"} {
		a := open(t, t.TempDir())
		clean, err := os.ReadFile(a.path(name))
		if err != nil {
			t.Fatal(err)
		}
		forms := testkit.Pasted(string(clean))
		if name == "ca.key" {
			der, err := x509.MarshalPKCS8PrivateKey(a.key)
			if err != nil {
				t.Fatal(err)
			}
			forms["openssl genpkey"] = string(encode("PRIVATE KEY", der))
			forms["openssl ecparam"] = string(encode("EC PARAMETERS", []byte("curve"))) + string(clean)
		}
		for form, text := range forms {
			if err := os.WriteFile(a.path(name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
			want := "<nil>"
			if slices.Contains(unreadable, form) {
				want = name + " is not plain PEM"
			}
			if _, _, err := a.load("ca"); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: %s: got %v, want %s", name, form, err, want)
			}
		}
	}
}
