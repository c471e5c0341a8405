package main

import (
	"crypto/ed25519"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"
)

func TestParseSigners(t *testing.T) {
	public, err := ssh.NewPublicKey(make(ed25519.PublicKey, ed25519.PublicKeySize))
	if err != nil {
		t.Fatal(err)
	}
	key := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public)))
	for text, isValid := range map[string]bool{
		key + " a comment\r\n":                              true,
		"# team\n\nann@example.com " + key:                  true,
		`*@example.com namespaces="file,git" ` + key:        true,
		`ann@example.com namespaces="file" ` + key:          false,
		`ann@example.com valid-before="20200101" ` + key:    false,
		"*@example.com cert-authority " + key:               false,
		"# no keys\n":                                       false,
		key + "\nann@example.com ssh-ed25519 not-base64!\n": false,
	} {
		if _, err := parseSigners(text); (err == nil) != isValid {
			t.Errorf("%q: got error %v, want valid: %t", text, err, isValid)
		}
	}
}
