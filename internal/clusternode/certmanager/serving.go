package certmanager

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
)

// renewBefore is the remaining lifetime below which a self-signed certificate is replaced at
// startup. A new one is valid for a year.
const renewBefore = 30 * 24 * time.Hour

// subject returns the subject of a node's certificates.
func subject(node string) pkix.Name {
	return pkix.Name{CommonName: "system:node:" + node, Organization: []string{"system:nodes"}}
}

// servingTemplate returns the request for all of the Node's addresses and host names, or nil if it has no IP
// address yet. Approvers compare the request with the Node, and clients may connect to any of them.
func servingTemplate(node string, addresses []corev1.NodeAddress) *x509.CertificateRequest {
	var names []string
	for _, a := range addresses {
		if a.Address != "" {
			names = append(names, a.Address)
		}
	}
	slices.Sort(names)

	r := &x509.CertificateRequest{Subject: subject(node)}
	for _, name := range slices.Compact(names) {
		if ip := net.ParseIP(name); ip != nil {
			r.IPAddresses = append(r.IPAddresses, ip)
		} else {
			r.DNSNames = append(r.DNSNames, name)
		}
	}
	if len(r.IPAddresses) == 0 {
		return nil
	}
	return r
}

// selfSigned returns the pair kubelet.crt and kubelet.key in dir, upstream's names, whoever created
// it. It generates a self-signed pair if there is none or it expires soon.
func selfSigned(dir, node string, algorithm keyalgorithm.Name) (*tls.Certificate, error) {
	certFile := filepath.Join(dir, "kubelet.crt")
	keyFile := filepath.Join(dir, "kubelet.key")
	pair, err := readPair(certFile, keyFile)
	if err == nil && time.Until(pair.Leaf.NotAfter) > renewBefore {
		return pair, nil
	}

	// A file that is merely unreadable is not replaced.
	_, isReadError := errors.AsType[*fs.PathError](err)
	if isReadError && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("certificate of the kubelet's API: %w", err)
	}
	cert, key, err := signOwn(node, algorithm)
	if err != nil {
		return nil, fmt.Errorf("sign a certificate of the kubelet's API: %w", err)
	}

	// Write the key first. After a crash it does not match the old certificate, so the next start
	// regenerates both.
	if err := atomicfile.Write(keyFile, key, 0o600); err != nil {
		return nil, err
	}
	if err := atomicfile.Write(certFile, cert, 0o644); err != nil {
		return nil, err
	}
	return readPair(certFile, keyFile)
}

func readPair(certFile, keyFile string) (*tls.Certificate, error) {
	const limit = 1 << 20
	cert, _, err := regularfile.ReadAll(certFile, limit)
	if err != nil {
		return nil, err
	}
	key, _, err := regularfile.ReadAll(keyFile, limit)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("certificate %s with key %s: %w", certFile, keyFile, err)
	}
	return &pair, nil
}
