package nodeclient

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// present replaces the kubelet's certificate and closes the connection, as a restart would.
func (f *fixture) present(c *tls.Certificate) {
	f.SetCertificate(c)
	f.client.Disconnect("edge-1")
}

func (f *fixture) trusts(want v1alpha1.Trust) {
	f.t.Helper()
	if got := f.usage().Trust; got != want {
		f.t.Errorf("trust %s, want %s", got, want)
	}
}

func selfSigned() *tls.Certificate { return kubeletsim.NewAuthority().Issue("edge-1") }

func TestVerification(t *testing.T) {
	f := newFixture(t, Config{AddressTypes: []corev1.NodeAddressType{corev1.NodeInternalIP}})
	f.target.Addresses = append(f.target.Addresses, corev1.NodeAddress{Type: corev1.NodeHostName, Address: "edge.example"})
	f.trusts(v1alpha1.ByAddress)
	f.present(f.ca.Issue("edge-1"))
	f.trusts(v1alpha1.ByNodeName)
	f.present(f.ca.Issue("edge.example"))
	f.trusts(v1alpha1.ByNodeName)

	f.SetFault(func(http.ResponseWriter, *http.Request) { t.Error("the token went to a kubelet that is not verified") })
	f.present(f.ca.Issue("edge-2"))
	f.fails(v1alpha1.NameMismatch, "IP SANs")
	f.present(f.ca.IssueUntil(time.Now().Add(-time.Hour), "edge-1"))
	f.fails(v1alpha1.CertificateInvalid, "expired")
	f.present(nil)
	f.fails(v1alpha1.HandshakeFailed, "kubectl get csr")
	f.present(selfSigned())
	for _, remedy := range []string{"serverTLSBootstrap", "--kubelet-certificate-authority", "--kubelet-pin-dir", "kubeletPinClaim"} {
		f.fails(v1alpha1.UnknownCA, remedy)
	}

	f.SetFault(nil)
	f.restart(Config{InsecureTLS: true})
	f.trusts(v1alpha1.Insecure)
}

func TestBundleIsReread(t *testing.T) {
	file, other := filepath.Join(t.TempDir(), "ca.crt"), kubeletsim.NewAuthority()
	check(t, os.WriteFile(file, other.PEM(), 0o600))
	f := newFixture(t, Config{CAFile: file})
	write := func(content []byte) {
		check(t, os.WriteFile(file, content, 0o600))
		f.client.verifier.checked = time.Now().Add(-bundleCheckPeriod)
	}
	f.fails(v1alpha1.UnknownCA, "")
	write(append(other.PEM(), f.ca.PEM()...))
	f.usage()
	write([]byte("half written"))
	f.usage()
	write(other.PEM())
	f.fails(v1alpha1.UnknownCA, "") // though a connection was open
}

// writeClientCertificate writes a certificate and its key to one file.
func writeClientCertificate(t *testing.T, file, user string) {
	c := kubeletsim.NewAuthority().Issue(user)
	key, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	check(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw})
	check(t, os.WriteFile(file, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
}

func TestClientCertificateIsReread(t *testing.T) {
	file := filepath.Join(t.TempDir(), "client.pem")
	writeClientCertificate(t, file, "old")
	f := newFixture(t, Config{CertFile: file, KeyFile: file})
	f.SetFault(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Authorization")
		if r.TLS.PeerCertificates[0].Subject.CommonName == "renewed" {
			r.Header.Set("Authorization", "Bearer secret")
		}
		f.ServeHTTP(w, r)
	})
	f.fails(v1alpha1.Unauthorized, "clientCAFile")
	writeClientCertificate(t, file, "renewed")
	f.usage()
}

func TestPinOnFirstUse(t *testing.T) {
	cfg := Config{PinDir: filepath.Join(t.TempDir(), "pins")}
	file := filepath.Join(cfg.PinDir, "edge-1")
	f := newFixture(t, cfg)

	stolen := selfSigned()
	stolen.PrivateKey = selfSigned().PrivateKey
	f.present(stolen)
	f.fails(v1alpha1.HandshakeFailed, "") // and pins nothing

	f.present(selfSigned())
	f.trusts(v1alpha1.ByPin)
	f.restart(cfg)
	f.trusts(v1alpha1.ByPin)
	f.present(selfSigned())
	f.fails(v1alpha1.PinMismatch, file)
	check(t, os.WriteFile(file, []byte("{"), 0o600))
	f.fails(v1alpha1.PinUnavailable, file)
	check(t, os.Remove(file))
	f.trusts(v1alpha1.ByPin)

	f.present(selfSigned())
	f.target.UID = "registered-again"
	f.trusts(v1alpha1.ByPin)
	f.present(f.ca.Issue("edge-1"))
	f.trusts(v1alpha1.ByNodeName)

	f.client.Forget("edge-1")
	if _, err := os.Stat(file); err == nil {
		t.Error("the pin outlives its node")
	}

	// A CA-verified connection counts as the first use.
	f.trusts(v1alpha1.ByNodeName)
	f.present(selfSigned())
	f.fails(v1alpha1.PinMismatch, file)
}
