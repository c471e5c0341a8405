package migrate

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func newNode(t *testing.T) Node {
	t.Helper()
	n := Node{Instance: &instance.Instance{Root: t.TempDir()}}
	for _, dir := range []string{"logs", "pki", "state", "backup-cache"} {
		testkit.Must(t, os.Mkdir(n.Path(dir), 0o700))
	}
	return n
}

func writeECDSAKey(t *testing.T, file string) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	testkit.Must(t, err)
	encoded, err := keyutil.MarshalPrivateKeyToPEM(key)
	testkit.Must(t, err)
	testkit.WriteFile(t, file, string(encoded))
	return key
}

func readCert(t *testing.T, file string) *x509.Certificate {
	t.Helper()
	certs, err := cert.CertsFromFile(file)
	testkit.Must(t, err)
	return certs[0]
}

func TestExpiringCA(t *testing.T) {
	for name, isRenewed := range map[string]bool{"holdfast": true, "Example Corp": false} {
		n := newNode(t)
		file := n.Path("pki", "ca.crt")
		key := writeECDSAKey(t, n.Path("pki", "ca.key"))
		template := &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, NotBefore: pki.Epoch, NotAfter: pki.Epoch.AddDate(30, 0, 0),
			KeyUsage: x509.KeyUsageCertSign, BasicConstraintsValid: true, IsCA: true,
		}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		testkit.Must(t, err)
		testkit.WriteFile(t, file, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})))
		old := readCert(t, file)

		testkit.Must(t, Files(n))
		renewed := readCert(t, file)
		ca, err := pki.Open(pki.Config{Dir: n.Path("pki")})
		testkit.Must(t, err)
		if got := ca.Certificates()[0].Expires; got.IsZero() != isRenewed || renewed.Equal(old) == isRenewed {
			t.Errorf("%s: the CA expires at %v; want it renewed: %t", name, got, isRenewed)
		}

		leaf, err := ca.Issue(pki.Request{File: "x", User: "u", Names: []string{"one"}})
		testkit.Must(t, err)
		oldRoots := x509.NewCertPool()
		oldRoots.AddCert(old)
		if _, err := readCert(t, leaf.Pair().CertFile).Verify(x509.VerifyOptions{Roots: oldRoots, CurrentTime: pki.Epoch}); err != nil {
			t.Errorf("%s: a client with the old certificate: %v", name, err)
		}

		testkit.Must(t, Files(n))
		if !readCert(t, file).Equal(renewed) {
			t.Errorf("%s: the second start has replaced the certificate", name)
		}
	}
}

func TestECDSATokenKey(t *testing.T) {
	n := newNode(t)
	old := writeECDSAKey(t, n.Path("pki", "sa.key"))
	for range 2 {
		testkit.Must(t, Files(n))
		ca, err := pki.Open(pki.Config{Dir: n.Path("pki")})
		testkit.Must(t, err)
		keys, err := ca.TokenKeys()
		testkit.Must(t, err)
		if _, ok := keys[0].(*rsa.PrivateKey); !ok || len(keys) != 2 || !old.Equal(keys[1]) {
			t.Errorf("got %d keys, the first a %T; want an RSA key and the old one", len(keys), keys[0])
		}
	}
}

// Without clients, a request would panic.
func TestNewNodeSendsNoRequest(t *testing.T) {
	n := newNode(t)
	for _, n.IsNew = range []bool{true, false} {
		testkit.Must(t, API(t.Context(), n, nil, nil))
	}
}

func TestChartFailure(t *testing.T) {
	const old = `{"digest": "d", "attempts": 3, "message": "the upgrade failed: \"hunter2\": field is immutable", "log": {"tail": "hunter2"}}`
	const want = `{"attempts":3,"digest":"d","log":{},"masked":true,"message":"the upgrade failed: ` + removed + `; a field is immutable"}`
	if got, isChanged := chartFailure(old); got != want || !isChanged {
		t.Errorf("got %s, %t; want %s", got, isChanged, want)
	}
	for _, annotation := range []string{want, "", `{"drifted": true}`} {
		if got, isChanged := chartFailure(annotation); isChanged {
			t.Errorf("%q has become %s", annotation, got)
		}
	}
}

func TestLinkHistory(t *testing.T) {
	before, after := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	for name, test := range map[string]struct {
		lastBackup, writableSince time.Time
		want                      bool
	}{
		"older than the backup and the writer": {after, after, true},
		"newer than the backup":                {before, after, false},
		"newer than the writer":                {after, before, false},
		"a writer of unknown age":              {after, time.Time{}, false},
	} {
		n := newNode(t)
		srv, err := filepath.EvalSymlinks(t.TempDir())
		testkit.Must(t, err)
		link := filepath.Join(srv, "photos")
		testkit.Must(t, os.Symlink(t.TempDir(), link))
		status := fmt.Sprintf(`{"parts": [{"name": %q, "time": %q}]}`, link, test.lastBackup.Format(time.RFC3339))
		testkit.WriteFile(t, filepath.Join(n.BackupsDir(), "status.json"), status)

		gate := claimdata.New(claimdata.Config{Owner: dirpool.Node{Root: n.Root}, DefaultPool: dirpool.Pool(n.Path("volumes")), PodsDir: n.PodsDir()})
		history := LinkHistory{Node: n.Instance, Gate: gate}
		stores := []claimdata.Objects{{Writable: []string{srv}, WritableSince: claimdata.FirstTimes{srv: test.writableSince}}}
		if got := history.WasFollowed(link, link, stores); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
		if history.WasFollowed("default/other", link, stores) {
			t.Errorf("%s: the link counts for a claim without a backup", name)
		}
	}
}

func TestProblemMessage(t *testing.T) {
	for _, tc := range []struct {
		code          health.Code
		message, want string
	}{
		{health.RolledBack, "the edit was rolled back: the upgrade failed: hunter2", "the edit was rolled back: the upgrade failed: " + removed},
		{health.HelmReleaseFailed, "the upgrade failed: the hook Job a/b did not succeed: hunter2", "the upgrade failed: the hook Job a/b did not succeed: " + removed},
		{health.HelmReleaseFailed, "YAML parse error: hunter2", removed},
		{health.RolledBack, "the edit was rolled back: container web keeps exiting", "the edit was rolled back: container web keeps exiting"},
	} {
		if got := ProblemMessage(health.Problem{Code: tc.code, Message: tc.message}); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", tc.message, got, tc.want)
		}
	}
}

func TestLogLosesHelmOutput(t *testing.T) {
	const (
		other = `level=WARN msg="cannot pull" component=kubelet err="no such host"` + "\n"
		old   = other + `level=WARN msg="Helm failed" component=charts op=upgrade err="anchor 'hunter2'"` + "\n" +
			`level=ERROR msg="a revision has failed" component=applications object="HelmChart a/b" reason="the upgrade failed: hunter2"` + "\n" + other
	)
	n := newNode(t)
	path := n.Path("logs", "holdfast.log")
	read := func(name string) string {
		text, err := os.ReadFile(name)
		testkit.Must(t, err)
		return string(text)
	}
	testkit.WriteFile(t, path, old)
	testkit.WriteFile(t, path+".1", old)

	testkit.Must(t, Files(n))
	for _, name := range []string{path, path + ".1"} {
		got := read(name)
		if strings.Contains(got, testkit.Marker) || len(got) != len(old) || strings.Count(got, other) != 2 || !strings.Contains(got, `op=upgrade err="***"`) {
			t.Errorf("%s: got\n%s", name, got)
		}
	}

	// The lines of this release are masked already, and keep their details.
	testkit.WriteFile(t, path, old)
	testkit.Must(t, Files(n))
	if got := read(path); got != old {
		t.Errorf("a second call has changed the log:\n%s", got)
	}
}
