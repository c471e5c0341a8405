package pki

import (
	"crypto"
	"crypto/rsa"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func tokenKeys(t *testing.T, dir string) []crypto.Signer {
	t.Helper()
	keys, err := open(t, dir).TokenKeys()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestTokenKeyIsRetained(t *testing.T) {
	dir := t.TempDir()
	first, ok := tokenKeys(t, dir)[0].(*rsa.PrivateKey)
	if !ok {
		t.Fatal("a new key is not an RSA key")
	}
	if keys := tokenKeys(t, dir); len(keys) != 1 || !first.Equal(keys[0]) {
		t.Error("the key changed")
	}
	if err := os.WriteFile(filepath.Join(dir, "sa.key"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := open(t, dir).TokenKeys(); err == nil {
		t.Error("a damaged key was replaced")
	}
}

// The previous key only verifies, and may be an ECDSA key.
func TestPreviousTokenKey(t *testing.T) {
	dir := t.TempDir()
	previous, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	if err := open(t, dir).saveKey("sa-previous", previous); err != nil {
		t.Fatal(err)
	}
	keys := tokenKeys(t, dir)
	if _, ok := keys[0].(*rsa.PrivateKey); !ok || len(keys) != 2 || !previous.Equal(keys[1]) {
		t.Errorf("got %d keys, the first a %T; want an RSA key and the previous one", len(keys), keys[0])
	}
}

func TestTokenIssuers(t *testing.T) {
	dir := t.TempDir()
	for _, step := range []struct {
		current string
		want    []string
	}{
		{"", nil},
		{"https://a.test", []string{"https://a.test"}},
		{"https://b.test", []string{"https://a.test", "https://b.test"}},
		{"https://a.test", []string{"https://a.test", "https://b.test"}},
		{"", []string{"https://a.test", "https://b.test"}},
	} {
		if got, err := open(t, dir).TokenIssuers(step.current); err != nil || !slices.Equal(got, step.want) {
			t.Errorf("issuer %q: got %v, %v; want %v", step.current, got, err, step.want)
		}
	}
}
