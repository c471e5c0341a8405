//go:build full

package sops

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// These keys are for tests only.
const (
	recipient     = "age1vvf07z4fweyrhtt7p7k8886yfr5a3g07tsv0fa0waxmswldpppdscg4thy"
	identity      = "AGE-SECRET-KEY-1DMDVPP50PLAW4W6N6VJF8P39AZW2X3UDR63MRDG0RRNS6020YXDQJDMDYJ"
	otherIdentity = "AGE-SECRET-KEY-17TSHYH8WJEHTW6SWLHXA7TLG69ZQ89DJYYWF4KXPKK0XLLKE9KYSTR9K7N"
)

func encrypt(t *testing.T, text string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sops", "--encrypt", "--age", recipient, "--encrypted-regex", "^(data|stringData)$",
		"--input-type", "yaml", "--output-type", "yaml", "/dev/stdin")
	cmd.Stdin = strings.NewReader(text)
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func TestDecrypter(t *testing.T) {
	testenv.Need(t, "sops")
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"
	valid := encrypt(t, secret+"stringData:\n  # a comment\n  password: hunter2\n  empty: ''\ndata: {user: YW5u}\n")
	parser := manifest.New().WithAllKinds([]manifest.Kind{})

	for _, test := range []struct {
		name, text, key string
		want            string // the problem, or "" if there is none
	}{
		{"valid", valid, identity, ""},
		{"one of several keys", valid, otherIdentity + "\n" + identity, ""},
		{"renamed object", strings.Replace(valid, "name: db", "name: prod-db", 1), identity, ""},
		{"second document", encrypt(t, "{apiVersion: v1, kind: Secret, metadata: {name: first}}\n---\n"+secret+"stringData: {password: hunter2}\n"), identity, ""},
		{"another key", valid, otherIdentity, "not encrypted for a key in"},
		{"renamed value", strings.Replace(valid, "password:", "pass:", 1), identity, "renamed"},
		{"not base64", encrypt(t, secret+"data: {password: hunter2}\n"), identity, "data.password: the decrypted value is invalid"},
	} {
		t.Run(test.name, func(t *testing.T) {
			keyFile := filepath.Join(t.TempDir(), "age.key")
			if err := os.WriteFile(keyFile, []byte(test.key+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			parsed := parser.Parse("db.yaml", []byte(test.text))
			if len(parsed.Problems) > 0 {
				t.Fatal(parsed.Problems)
			}
			d := parsed.Documents[len(parsed.Documents)-1]
			decrypter := New(keyFile, parser)

			got := ""
			for _, p := range decrypter.Check(d) {
				got += p.String()
			}
			if (got == "") != (test.want == "") || !strings.Contains(got, test.want) || strings.Contains(got, "hunter2") {
				t.Fatalf("got %q, want %q and no value", got, test.want)
			}
			if test.want != "" {
				return
			}
			plaintext, err := decrypter.Decrypt(d)
			if err != nil || !strings.Contains(string(plaintext), `"hunter2"`) || strings.Contains(string(plaintext), `"sops"`) {
				t.Errorf("got %s, %v; want the plain Secret", plaintext, err)
			}
		})
	}
}
