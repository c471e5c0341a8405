package manifesturl

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// tlsConfig loads the TLS files. An error starts with the field name.
func (s Source) tlsConfig() (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if s.CAFile != "" {
		data, err := credentialfile.Read(s.CAFile, credentialfile.Certificates)
		if err != nil {
			return nil, fielderror.Errorf("caFile", "%w", err)
		}
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AppendCertsFromPEM(data)
	}
	if s.CertFile != "" {
		pair, err := s.keyPair()
		if err != nil {
			return nil, fielderror.Clausef("certFile", "and keyFile: %w", err)
		}
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg, nil
}

func (s Source) keyPair() (tls.Certificate, error) {
	cert, errCert := os.ReadFile(s.CertFile)
	key, errKey := os.ReadFile(s.KeyFile)
	if err := cmp.Or(errCert, errKey); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(credentialfile.Clean(cert), credentialfile.Clean(key))
}

// CheckToken returns the error with which the bearer token's file would fail a request.
func (s Source) CheckToken() error {
	_, err := s.token()
	return err
}

// token reads the bearer token. It returns "" if none is configured.
func (s Source) token() (string, error) {
	if s.BearerTokenFile == "" {
		return "", nil
	}
	token, err := credentialfile.Read(s.BearerTokenFile, credentialfile.Token)
	if err != nil {
		return "", fmt.Errorf("bearerTokenFile: %w", err)
	}
	if strings.ContainsAny(token, " \t") {
		return "", fmt.Errorf("bearerTokenFile: %s contains more than one word", s.BearerTokenFile)
	}
	return token, nil
}

// keyFile reads the public key file. It returns nil if none is configured.
func (s Source) keyFile() ([]byte, error) {
	if s.SignatureKeyFile == "" {
		return nil, nil
	}
	data, err := os.ReadFile(s.SignatureKeyFile)
	if err != nil {
		return nil, fielderror.Errorf("signatureKeyFile", "%w", err)
	}
	return data, nil
}

// keys parses the public keys. It returns nil if none are configured.
func (s Source) keys() (keys, error) {
	data, err := s.keyFile()
	if err != nil || data == nil {
		return nil, err
	}
	found, err := parseKeys(credentialfile.Clean(data))
	if err == nil && len(found) == 0 {
		err = errors.New("it contains no public key in PEM (BEGIN PUBLIC KEY)")
	}
	if err != nil {
		return nil, fielderror.Errorf("signatureKeyFile", "%s: %w", s.SignatureKeyFile, err)
	}
	return found, nil
}
