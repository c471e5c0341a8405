package credentialfile

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

// Certificates returns the cleaned content of a file that must have a PEM certificate.
func Certificates(data []byte) ([]byte, error) {
	text := Clean(data)
	if x509.NewCertPool().AppendCertsFromPEM(text) {
		return text, nil
	}
	if _, err := x509.ParseCertificate(data); err == nil {
		return nil, errors.New(`contains no certificate in PEM, but one in DER; convert it with "openssl x509 -inform der"`)
	}
	return nil, errors.New("contains no certificate in PEM")
}

var publicSSHKey = regexp.MustCompile(`(?m)^(ssh|ecdsa|sk)-\S+ AAAA|BEGIN .*PUBLIC KEY`)

// An OpenSSH private key begins with a magic string and the name of its cipher.
const (
	openSSHMagic    = "openssh-key-v1\x00"
	openSSHNoCipher = "\x00\x00\x00\x04none"
)

// SSHKey returns the cleaned content of a file that must have a private SSH key without a passphrase.
func SSHKey(data []byte) ([]byte, error) {
	text := Clean(data)
	block, _ := pem.Decode(text)
	switch {
	case block != nil && strings.HasSuffix(block.Type, "PRIVATE KEY"):
		if hasPassphrase(block) {
			return nil, errors.New(`has a passphrase; remove it with "ssh-keygen -p -N '' -f FILE"`)
		}
		return text, nil
	case publicSSHKey.Match(text):
		return nil, errors.New("is a public key; name the private key, which is the file without .pub")
	case bytes.Contains(text, []byte("PuTTY-User-Key-File")):
		return nil, errors.New("is a PuTTY key; export it from PuTTYgen as an OpenSSH key")
	default:
		return nil, errors.New("contains no complete private key; copy it again, from its BEGIN line to its END line and with its line breaks")
	}
}

func hasPassphrase(key *pem.Block) bool {
	if cipher, ok := bytes.CutPrefix(key.Bytes, []byte(openSSHMagic)); ok {
		return !bytes.HasPrefix(cipher, []byte(openSSHNoCipher))
	}
	return strings.Contains(key.Type+key.Headers["Proc-Type"], "ENCRYPTED")
}

// CheckPlainPEM explains why a file that other programs read has no PEM block, if the cause is one that [Clean]
// would remove. Otherwise it returns nil, also for a file that cannot be read.
func CheckPlainPEM(path string) error {
	data, _ := os.ReadFile(path) // the caller has the error
	plain, _ := pem.Decode(data)
	if cleaned, _ := pem.Decode(Clean(data)); plain == nil && cleaned != nil {
		return fmt.Errorf("%s is not plain PEM: save it as UTF-8, without a byte order mark or indentation", path)
	}
	return nil
}
