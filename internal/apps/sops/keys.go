package sops

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"filippo.io/age"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
)

// CheckKeyFile returns the error that a Decrypter would have with a file of age keys.
func CheckKeyFile(path string) error {
	_, err := credentialfile.Read(path, parseKeys)
	return err
}

func (s *Decrypter) keys() ([]byte, *failure) {
	if s.keyFile == "" {
		return nil, &failure{
			cause:  "the node has no age key",
			remedy: `set security.sopsAgeKeyFile and security.encryptSecrets, and run "holdfast restart"`,
		}
	}
	keys, err := credentialfile.Read(s.keyFile, parseKeys)
	if err != nil {
		return nil, &failure{cause: err.Error(), remedy: "put the node's age key there; no restart is needed"}
	}
	return keys, nil
}

var (
	// privateKey matches a key outside a comment. Its alphabet is so narrow that quotes or a label can be ignored.
	privateKey = regexp.MustCompile(`^[^#]*?(AGE-(?:SECRET-KEY|PLUGIN)-[\w+.-]*)`)
	publicKey  = regexp.MustCompile(`\bage1[a-z0-9]{58}`)
)

// parseKeys returns the private keys in a file, one on each line.
func parseKeys(data []byte) ([]byte, error) {
	text := string(credentialfile.Clean(data))
	var keys []string
	for i, line := range strings.Split(text, "\n") {
		match := privateKey.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		key := match[1]
		// Only sops can check the keys of plugins and of newer types.
		if _, err := age.ParseX25519Identity(key); err != nil && strings.HasPrefix(key, "AGE-SECRET-KEY-1") {
			return nil, fmt.Errorf("has an incomplete or mistyped key in line %d", i+1)
		}
		keys = append(keys, key)
	}
	switch {
	case len(keys) > 0:
		return []byte(strings.Join(keys, "\n")), nil
	case publicKey.MatchString(text):
		return nil, errors.New("has only a public key, and lacks the line that begins with AGE-SECRET-KEY-")
	default:
		return nil, errors.New("has no line that begins with AGE-SECRET-KEY-")
	}
}
