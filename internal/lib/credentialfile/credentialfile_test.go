package credentialfile

import (
	"encoding/pem"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestToken(t *testing.T) {
	for form, text := range testkit.Pasted("abc123\n") {
		if got, err := Token([]byte(text)); got != "abc123" || err != nil {
			t.Errorf("%s: got %q, %v", form, got, err)
		}
	}
	for _, text := range []string{"", "\uFEFF\r\n", "ann\nhunter2\n"} {
		if _, err := Token([]byte(text)); err == nil || strings.Contains(err.Error(), testkit.Marker) {
			t.Errorf("%q: got %v, want an error without the token", text, err)
		}
	}
}

func TestPasswordsAreVerbatim(t *testing.T) {
	for password, suspicion := range map[string]string{
		"#abc": "", "a b": "", "a#b$c\\n": "", "Gr\xfcn": "", "YWJj==": "", "{\n  \"key\": 1\n}": "",
		`"abc"`: "quotes", "“abc”": "quotes", "abc # note": "comment", "GIT_TOKEN=abc": "name", "abc ": "space", "abc\u200b": "invisible",
	} {
		got, err := Password([]byte(password + "\r\n"))
		if got != password || err != nil {
			t.Errorf("got %q, %v; want %q", got, err, password)
		}
		if got := Suspicion(password); (got == "") != (suspicion == "") || !strings.Contains(got, suspicion) {
			t.Errorf("%q: got the suspicion %q, want %q", password, got, suspicion)
		}
	}
}

func TestSSHKey(t *testing.T) {
	encode := func(cipher string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "OPENSSH PRIVATE KEY", Bytes: []byte(openSSHMagic + cipher)}))
	}
	key := encode(openSSHNoCipher)
	for form, text := range testkit.Pasted(key) {
		if got, err := SSHKey([]byte(text)); err != nil || !strings.Contains(string(got), key) {
			t.Errorf("%s: got %q, %v", form, got, err)
		}
	}
	for text, want := range map[string]string{
		encode("\x00\x00\x00\x0aaes256-ctr"): "passphrase",
		"ssh-ed25519 AAAAC3Nz ann@host\n":    "public key",
		"PuTTY-User-Key-File-3: ssh-rsa\n":   "PuTTY",
		strings.ReplaceAll(key, "\n", " "):   "line breaks",
		key[:len(key)/2]:                     "no complete private key",
	} {
		if _, err := SSHKey([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// FuzzPassword checks that one line of printable ASCII is never changed.
func FuzzPassword(f *testing.F) {
	f.Add(` "a" # b`)
	printable := regexp.MustCompile(`^ *[!-~][ -~]*$`)
	f.Fuzz(func(t *testing.T, text string) {
		got, err := Password([]byte(text + "\n"))
		if printable.MatchString(text) && got != text {
			t.Errorf("got %q, %v; want %q", got, err, text)
		}
	})
}
