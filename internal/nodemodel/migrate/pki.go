package migrate

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"time"

	"k8s.io/client-go/util/keyutil"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// The functions below skip a file that is missing or damaged. Package pki creates it, or reports it with a remedy.

// renewCA gives a CA that Holdfast has created with a limited validity a certificate that never expires. The key
// stays the same, so clients that trust the old certificate keep working.
func renewCA(dir string) error {
	file := filepath.Join(dir, "ca.crt")
	ca, err := tls.LoadX509KeyPair(file, filepath.Join(dir, "ca.key"))
	if err != nil {
		return nil
	}

	earliest, never := time.Unix(0, 0), time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC)
	cert := ca.Leaf
	isLimited := cert.NotBefore.After(earliest) || cert.NotAfter.Before(never)
	if !isLimited || cert.Subject.String() != "CN=holdfast" || cert.CheckSignatureFrom(cert) != nil {
		return nil
	}

	cert.NotBefore, cert.NotAfter = earliest, never
	cert.SerialNumber = nil // CreateCertificate chooses a new one.
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, cert.PublicKey, ca.PrivateKey)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
}

// replaceTokenKey replaces an ECDSA key for service account tokens by an RSA key, because some verifiers outside
// the node accept only RS256. The old key still verifies the tokens that it has signed.
func replaceTokenKey(dir string) error {
	file := filepath.Join(dir, "sa.key")
	present, _ := os.ReadFile(file)
	key, err := keyutil.ParsePrivateKeyPEM(present)
	if _, isRSA := key.(*rsa.PrivateKey); isRSA || err != nil {
		return nil
	}

	if err := atomicfile.Write(filepath.Join(dir, "sa-previous.key"), present, 0o600); err != nil {
		return err
	}
	key, err = rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	encoded, err := keyutil.MarshalPrivateKeyToPEM(key)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, encoded, 0o600)
}
