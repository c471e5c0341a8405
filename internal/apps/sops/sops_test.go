//go:build full

package sops

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// These keys are for tests only.
const (
	recipient     = "age1vvf07z4fweyrhtt7p7k8886yfr5a3g07tsv0fa0waxmswldpppdscg4thy"
	identity      = "AGE-SECRET-KEY-1DMDVPP50PLAW4W6N6VJF8P39AZW2X3UDR63MRDG0RRNS6020YXDQJDMDYJ"
	otherIdentity = "AGE-SECRET-KEY-17TSHYH8WJEHTW6SWLHXA7TLG69ZQ89DJYYWF4KXPKK0XLLKE9KYSTR9K7N"
)

func encrypt(t *testing.T, text string, flags ...string) string {
	t.Helper()
	if flags == nil {
		flags = []string{"--encrypted-regex", "^(data|stringData)$"}
	}
	args := slices.Concat([]string{"--encrypt", "--age", recipient, "--input-type", "yaml", "--output-type", "yaml"}, flags, []string{"/dev/stdin"})
	cmd := exec.CommandContext(t.Context(), "sops", args...)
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
		{"UTF-16 key", valid, "\xff\xfe" + strings.Join(strings.Split("  "+identity+" \r\n", ""), "\x00") + "\x00", ""},
		{"public key", valid, recipient, "only a public key"},
		{"cut key", valid, identity[:60], "mistyped key in line 1"},
		{"another key", valid, otherIdentity, "not encrypted for a key in"},
		{"renamed value", strings.Replace(valid, "password:", "pass:", 1), identity, "renamed"},
		{"not base64", encrypt(t, secret+"data: {password: hunter2}\n"), identity, "data.password: the decrypted value is invalid"},
	} {
		t.Run(test.name, func(t *testing.T) {
			keyFile := filepath.Join(t.TempDir(), "age.key")
			if err := os.WriteFile(keyFile, []byte(test.key), 0o600); err != nil {
				t.Fatal(err)
			}
			parsed := parser.Parse("db.yaml", []byte(test.text))
			if len(parsed.Problems) > 0 {
				t.Fatal(parsed.Problems)
			}
			d := parsed.Documents[len(parsed.Documents)-1]
			decrypter := New(keyFile, parser, false)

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

func TestKeysAsSaved(t *testing.T) {
	for _, line := range []string{identity, `"` + identity + `" # node 1`} {
		for form, text := range testkit.Pasted("# public key: " + recipient + "\n# " + otherIdentity + "\n" + line + "\n") {
			if got, err := parseKeys([]byte(text)); string(got) != identity {
				t.Errorf("%s: got %q, %v", form, got, err)
			}
		}
	}
}

// TestFiles reads each form of an encrypted file by itself and through kustomize, whole and without one value.
func TestFiles(t *testing.T) {
	testenv.Need(t, "sops")
	const (
		header = "apiVersion: v1\nkind: Secret\nmetadata: {name: db}\n"
		secret = header + "stringData:\n  lost: a\n  password: hunter2\n"
		other  = "{apiVersion: v1, kind: Secret, metadata: {name: other}, stringData: {a: b}}\n"
		plain  = "{apiVersion: v1, kind: ConfigMap, metadata: {name: plain}}\n"
	)
	forms := testkit.Saved(encrypt(t, secret))
	maps.Copy(forms, map[string]string{
		"final separator": encrypt(t, secret+"---\n"),
		"added separator": encrypt(t, secret) + "---\n",
		"another kind":    encrypt(t, plain+"---\n"+secret),
		"concatenated":    encrypt(t, other) + "---\n" + plain + "---\n" + encrypt(t, secret),
		"list":            encrypt(t, "apiVersion: v1\nkind: List\nitems:\n- "+plain+"- "+strings.ReplaceAll(secret, "\n", "\n  ")),
		"comment regex":   encrypt(t, header+"stringData:\n  lost: a\n  # sops:enc\n  password: hunter2\n", "--encrypted-comment-regex", "sops:enc"),
		"loose regex":     encrypt(t, secret, "--encrypted-regex", "password"),
		"JSON":            encrypt(t, secret, "--encrypted-regex", "^stringData$", "--output-type", "json"),
	})
	parser := manifest.New().WithAllKinds([]manifest.Kind{})
	lostValue := regexp.MustCompile(`(?m)^\s*"?lost"?:.*\n`)

	for form, text := range forms {
		t.Run(form, func(t *testing.T) {
			dir := t.TempDir()
			write := func(name, text string) {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			read := func(s *Decrypter) manifestdir.Set {
				set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: dir, Recursive: true, Parser: parser, Check: s.Check, Kustomize: kustomize.Build})
				if err != nil {
					t.Fatal(err)
				}
				return set
			}
			write(".key", identity)
			strict, lenient := New(filepath.Join(dir, ".key"), parser, true), New(filepath.Join(dir, ".key"), parser, false)

			for _, source := range []string{"file", "kustomization"} {
				write("db.yaml", text)
				set := read(strict)
				i := slices.IndexFunc(set.Documents, func(d manifest.Document) bool { return d.Key.Name == "db" })
				if len(set.Problems) > 0 || i < 0 {
					t.Fatalf("%s: got %v, want the Secret", source, set.Problems)
				}
				if got, err := strict.Decrypt(set.Documents[i]); !strings.Contains(string(got), `{"lost":"a","password":"hunter2"}`) {
					t.Errorf("%s: got %s, %v", source, got, err)
				}

				write("db.yaml", lostValue.ReplaceAllString(string(textfile.DecodeVerbatim([]byte(text))), ""))
				if got := fmt.Sprint(read(strict).Problems); !strings.Contains(got, "MAC mismatch") {
					t.Errorf("%s without a value: got %s, want a MAC mismatch", source, got)
				}
				set = read(lenient)
				if warnings := lenient.Warnings(set.Documents); len(set.Problems) > 0 || len(warnings) != 1 {
					t.Errorf("%s without a value: got %v and %v, want only a warning", source, set.Problems, warnings)
				}
				write("kustomization.yaml", "resources: [db.yaml]\ncommonAnnotations: {password-owner: ann}\n")
			}
		})
	}
}
