package nodeconfig

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestNamedAddresses(t *testing.T) {
	one := []string{"192.0.2.1"}
	for name, test := range map[string]struct {
		text string
		want []string
	}{
		"an unknown field":           {"typo: 1\nbindAddress: [192.0.2.1]\n", one},
		"a syntax error before it":   {"dns: {\nbindAddress:\n- 192.0.2.1\nnodeName: a\n", one},
		"a syntax error after it":    {"bindAddress: [\n  192.0.2.1,\n]\ndns: {\n", one},
		"a syntax error in it":       {"bindAddress: [192.0.2.1\n", nil},
		"commented out":              {"dns: {\n#bindAddress: [192.0.2.1]\n", nil},
		"a key of another section":   {"dns: {\nother:\n  bindAddress: [192.0.2.1]\n", nil},
		"a misspelling of the field": {"bindAdress: [192.0.2.1]\n", nil},
		"empty":                      {"", nil},
	} {
		file := filepath.Join(t.TempDir(), "node.yaml")
		if err := os.WriteFile(file, []byte(test.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := NamedAddresses(file); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestAsFallback(t *testing.T) {
	good := Config{
		RootDir:     t.TempDir(),
		BindAddress: []string{"192.0.2.1", "192.0.2.2"},
		Security:    Security{EncryptSecrets: new(false), Audit: Audit{PolicyFile: "/nonexistent"}},
	}
	got, err := good.AsFallback(Fallback{}, []string{"192.0.2.2", "0.0.0.0"})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got.BindAddress, []string{"192.0.2.2"}) {
		t.Errorf("the API listens on %q, want only the address that both settings name", got.BindAddress)
	}
	if *got.Snapshots.Retain != math.MaxInt32 {
		t.Errorf("only %d snapshots are retained", *got.Snapshots.Retain)
	}
	if got.Security.EncryptSecrets != nil {
		t.Error("Secrets that the new settings have encrypted would be decrypted")
	}
	if audit := got.Security.Audit; !audit.On() || audit.PolicyFile != "" {
		t.Errorf("got audit settings %+v, want the built-in policy", audit)
	}
	if changes, err := Differences(good, got.Fallback.Good); err != nil || len(changes) > 0 {
		t.Errorf("the last good settings have changed: %q, %v", changes, err)
	}
	if len(got.Fallback.Changes) != 2 {
		t.Errorf("got changes %q, want the address and the audit policy", got.Fallback.Changes)
	}
}
