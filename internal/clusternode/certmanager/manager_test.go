package certmanager

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/test/fakes/fakewatch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A testCA signs every request.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newCA(t *testing.T) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "authority"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(20, 0, 0),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &testCA{cert, key}
}

// sign issues a certificate for a PEM request, backdated five minutes as by upstream's signer.
func (a *testCA) sign(t *testing.T, request []byte, life time.Duration) []byte {
	t.Helper()
	block, _ := pem.Decode(request)
	r, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return a.issue(t, r, life)
}

func (a *testCA) issue(t *testing.T, r *x509.CertificateRequest, life time.Duration) []byte {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: r.Subject, DNSNames: r.DNSNames, IPAddresses: r.IPAddresses,
		NotBefore: time.Now().Add(-5 * time.Minute), NotAfter: time.Now().Add(life),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, r.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

// pair issues a certificate of a name with its key.
func (a *testCA) pair(t *testing.T, name string, life time.Duration) *tls.Certificate {
	t.Helper()
	cert, key := a.pem(t, name, life)
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	return &pair
}

func (a *testCA) pem(t *testing.T, name string, life time.Duration) (cert, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return a.issue(t, &x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, PublicKey: private.Public()}, life), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})
}

// A world is an API with a signer, and a node's certificate directory.
type world struct {
	t    *testing.T
	dir  string
	api  kubeapi.CertificateSigningRequests
	auth *testCA
	life time.Duration

	mu         sync.Mutex // guards the fields below
	log        bytes.Buffer
	addresses  []corev1.NodeAddress
	bootstraps int // requests sent with the bootstrap credentials
}

// Write collects the log.
func (w *world) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(p)
}

func (w *world) logged() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.String()
}

func newWorld(t *testing.T, dir string) *world {
	return &world{
		t: t, dir: dir, api: fakewatch.NewClientset().CertificatesV1().CertificateSigningRequests(),
		auth: newCA(t), life: 10 * time.Hour, addresses: addresses("n1", "10.0.0.1"),
	}
}

// manager creates the manager of a serving certificate.
func (w *world) manager(first *tls.Certificate) *manager {
	return newManager(managerConfig{
		what: "serving certificate", store: NewStore(w.dir, "kubelet-server"), first: first, renew: true,
		signer: certificatesv1.KubeletServingSignerName, usage: certificatesv1.UsageServerAuth,
		template: func() *x509.CertificateRequest {
			w.mu.Lock()
			defer w.mu.Unlock()
			return servingTemplate("n1", w.addresses)
		},
		client: func(valid bool) (kubeapi.CertificateSigningRequests, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			if !valid {
				w.bootstraps++
			}
			return w.api, nil
		},
		addRemedy: func(_ bool, err error) error { return err },
		metrics:   serverMetrics(prometheus.NewRegistry()), log: slog.New(slog.NewTextHandler(w, nil)),
	})
}

// start runs a manager until stop is called.
func (w *world) start(k *manager) (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		k.run(ctx)
	}()
	synctest.Wait()
	return func() {
		cancel()
		<-done
	}
}

// requests lists the existing requests.
func (w *world) requests() []certificatesv1.CertificateSigningRequest {
	w.t.Helper()
	list, err := w.api.List(w.t.Context(), metav1.ListOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return list.Items
}

// only returns the only request.
func (w *world) only() *certificatesv1.CertificateSigningRequest {
	w.t.Helper()
	all := w.requests()
	if len(all) != 1 {
		w.t.Fatalf("%d requests, want 1", len(all))
	}
	return &all[0]
}

// approve signs the only request.
func (w *world) approve() {
	w.t.Helper()
	r := w.only()
	r.Status.Conditions = append(r.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{Type: certificatesv1.CertificateApproved, Status: corev1.ConditionTrue})
	r.Status.Certificate = w.auth.sign(w.t, r.Spec.Request, w.life)
	w.update(r)
}

func (w *world) update(r *certificatesv1.CertificateSigningRequest) {
	w.t.Helper()
	if _, err := w.api.Update(w.t.Context(), r, metav1.UpdateOptions{}); err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
}

func (w *world) remove() {
	w.t.Helper()
	if err := w.api.Delete(w.t.Context(), w.only().Name, metav1.DeleteOptions{}); err != nil {
		w.t.Fatal(err)
	}
	synctest.Wait()
}

// bubble runs a test with a world in a synctest bubble.
func bubble(t *testing.T, test func(t *testing.T, w *world)) {
	t.Helper()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) { test(t, newWorld(t, dir)) })
}

func TestFirstCertificate(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		stop := w.start(k)
		r := w.only()
		if want := []certificatesv1.KeyUsage{"digital signature", "server auth"}; !slices.Equal(r.Spec.Usages, want) || r.Spec.SignerName != "kubernetes.io/kubelet-serving" {
			t.Errorf("asked %s for %v, want %v", r.Spec.SignerName, r.Spec.Usages, want)
		}
		if k.get() != nil {
			t.Error("a certificate before one was issued")
		}
		time.Sleep(2 * approvalWarningDelay)
		if want := "kubectl certificate approve " + r.Name; strings.Count(w.logged(), want) != 1 || !strings.Contains(k.state().Error(), want) {
			t.Errorf("said %s and %v, want %q once", w.logged(), k.state(), want)
		}
		w.approve()
		leaf := k.get().Leaf
		if leaf.Subject.CommonName != "system:node:n1" || !slices.Equal(leaf.Subject.Organization, []string{"system:nodes"}) || !slices.Equal(leaf.DNSNames, []string{"n1"}) {
			t.Errorf("issued to %v, %v", leaf.Subject, leaf.DNSNames)
		}
		if k.state() != nil {
			t.Errorf("state %v, want none", k.state())
		}
		stop()
		again := w.manager(nil)
		stop = w.start(again)
		defer stop()
		if again.get() == nil || !again.get().Leaf.Equal(leaf) || len(w.requests()) != 1 {
			t.Error("after a restart the certificate is another, or was asked for again")
		}
	})
}

func TestRequestWithRSAKey(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		k.algorithm = keyalgorithm.RSA2048
		defer w.start(k)()
		if usages := w.only().Spec.Usages; !slices.Contains(usages, certificatesv1.UsageKeyEncipherment) {
			t.Errorf("got usages %v, want key encipherment among them", usages)
		}
		w.approve()
		if got := keyalgorithm.Of(k.get().Leaf.PublicKey); got != k.algorithm {
			t.Errorf("got a certificate for %s, want %s", got, k.algorithm)
		}
	})
}

// An agent that restarts while its request is pending resumes that request.
func TestResume(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for range 5 {
			w.start(w.manager(nil))()
		}
		stop := w.start(w.manager(nil))
		w.approve() // of the only one
		stop()
		k := w.manager(nil)
		if !k.valid() {
			t.Error("no certificate after it was issued")
		}
		// The certificate is issued while the agent is down.
		w.remove()
		next := newWorld(t, t.TempDir())
		next.start(next.manager(nil))()
		next.approve()
		k = next.manager(nil)
		defer next.start(k)()
		if !k.valid() {
			t.Error("what was issued meanwhile was not taken")
		}
	})
}

func TestRejection(t *testing.T) {
	for _, kind := range []certificatesv1.RequestConditionType{certificatesv1.CertificateDenied, certificatesv1.CertificateFailed} {
		t.Run(string(kind), func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				k := w.manager(nil)
				defer w.start(k)()
				r := w.only()
				r.Status.Conditions = append(r.Status.Conditions, certificatesv1.CertificateSigningRequestCondition{Type: kind, Status: corev1.ConditionTrue, Reason: "Because", Message: "no such node"})
				w.update(r)
				for _, want := range []string{r.Name, `"Because"`, `"no such node"`, "kubectl describe"} {
					if err := k.state(); err == nil || !strings.Contains(err.Error(), want) {
						t.Errorf("state %v, want %q in it", err, want)
					}
				}
				time.Sleep(time.Minute - time.Second)
				if len(w.requests()) != 1 {
					t.Error("asked again at once")
				}
				time.Sleep(time.Minute + 2*time.Second)
				synctest.Wait()
				if all := w.requests(); len(all) != 2 || bytes.Equal(all[0].Spec.Request, all[1].Spec.Request) {
					t.Errorf("%d requests, want another one", len(all))
				}
				if err := w.api.Delete(t.Context(), r.Name, metav1.DeleteOptions{}); err != nil {
					t.Fatal(err)
				}
				w.approve()
				if !k.valid() {
					t.Error("no certificate after the second request was approved")
				}
			})
		})
	}
}

// The API garbage-collects requests that stay pending.
func TestRequestIsRemoved(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		defer w.start(k)()
		name := w.only().Name
		w.remove()
		time.Sleep(retryBase)
		synctest.Wait()
		if again := w.only().Name; again != name {
			t.Errorf("asked by %s, want %s: the key is the same", again, name)
		}
		w.approve()
		if !k.valid() {
			t.Error("no certificate")
		}
	})
}

// Another client may have created an object with the request's name.
func TestRequestOfAnotherKey(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.start(w.manager(nil))()
		r := w.only()
		other := newWorld(t, t.TempDir())
		other.start(other.manager(nil))()
		r.Spec.Request = other.only().Spec.Request
		if _, err := w.api.Update(t.Context(), r, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		k := w.manager(nil)
		defer w.start(k)()
		if k.state() == nil || !strings.Contains(k.state().Error(), "another key") {
			t.Errorf("state %v", k.state())
		}
		time.Sleep(retryBase)
		synctest.Wait()
		if len(w.requests()) != 2 {
			t.Errorf("%d requests, want a second one of another name", len(w.requests()))
		}
	})
}

func TestRotation(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		defer w.start(k)()
		for range 3 {
			w.approve()
			before := k.get()
			w.remove()
			const backdate = 5 * time.Minute // the backdating counts as lifetime, because file times are outside the bubble
			time.Sleep(w.life*7/10 - backdate)
			synctest.Wait()
			if len(w.requests()) != 0 {
				t.Error("another was asked for before 70 % of its life")
			}
			time.Sleep(w.life*2/10 + 2*backdate)
			synctest.Wait()
			if len(w.requests()) != 1 {
				t.Error("no other was asked for after 90 % of its life")
			}
			if k.get() != before {
				t.Error("the one before does not serve while another is asked for")
			}
		}
		if strings.Count(w.logged(), "certificate issued") != 3 {
			t.Errorf("said %s", w.logged())
		}
	})
}

func TestOtherAddresses(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.mu.Lock()
		w.addresses = nil
		w.mu.Unlock()
		k := w.manager(nil)
		defer w.start(k)()
		if len(w.requests()) != 0 || !strings.Contains(k.state().Error(), "address") {
			t.Errorf("%d requests, %v, want none before there is an address", len(w.requests()), k.state())
		}
		w.mu.Lock()
		w.addresses = addresses("n1", "10.0.0.1")
		w.mu.Unlock()
		time.Sleep(retryLimit)
		synctest.Wait()
		w.approve()
		w.remove()
		w.mu.Lock()
		w.addresses = addresses("n1", "10.0.0.1", "fd00::1")
		w.mu.Unlock()
		time.Sleep(renewalCheckInterval)
		synctest.Wait()
		block, _ := pem.Decode(w.only().Spec.Request)
		r, err := x509.ParseCertificateRequest(block.Bytes)
		if err != nil || len(r.IPAddresses) != 2 {
			t.Errorf("asked for %v, %v, want both addresses", r.IPAddresses, err)
		}
	})
}

// A pair that an operator puts into the directory is loaded, and an expired certificate is never
// used to request its replacement.
func TestExpired(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(w.auth.pair(t, "old", -time.Minute))
		defer w.start(k)()
		if k.valid() || w.bootstraps != 1 {
			t.Errorf("an expired certificate is good: %v; asked by others %d times, want 1", k.valid(), w.bootstraps)
		}
		w.remove() // the request stays pending; an operator supplies a pair
		cert, key := w.auth.pem(t, "by hand", w.life)
		if _, err := NewStore(w.dir, "kubelet-server").Put(cert, key); err != nil {
			t.Fatal(err)
		}
		time.Sleep(retryBase)
		synctest.Wait()
		if !k.valid() || k.get().Leaf.Subject.CommonName != "by hand" {
			t.Errorf("in use: %v", k.get().Leaf.Subject)
		}
	})
}

func TestDue(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, test := range map[string]struct {
		since    time.Time
		from, to time.Duration // after start
	}{
		"its start counts":                {time.Time{}, 70 * time.Minute, 90 * time.Minute},
		"it was issued later":             {start.Add(50 * time.Minute), 85 * time.Minute, 95 * time.Minute},
		"the directory was copied since":  {start.Add(200 * time.Minute), 70 * time.Minute, 90 * time.Minute},
		"the directory says before it is": {start.Add(-time.Hour), 70 * time.Minute, 90 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			seen := map[time.Time]bool{}
			for i := range byte(100) {
				got := renewalTime(&x509.Certificate{Raw: []byte{i}, NotBefore: start, NotAfter: start.Add(100 * time.Minute)}, test.since)
				if got.Before(start.Add(test.from)) || got.After(start.Add(test.to)) {
					t.Errorf("due %v after its start, want %v to %v", got.Sub(start), test.from, test.to)
				}
				seen[got] = true
			}
			if len(seen) < 50 {
				t.Errorf("%d different times of 100 certificates", len(seen))
			}
		})
	}
}

// A repeated failure is logged once.
func TestFailuresAreLoggedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		k.client = func(bool) (kubeapi.CertificateSigningRequests, error) {
			return nil, errors.New("no way there")
		}
		defer w.start(k)()
		time.Sleep(time.Hour)
		if n := strings.Count(w.logged(), "no way there"); n != 1 {
			t.Errorf("told %d times, want once", n)
		}
	})
}

func addresses(names ...string) []corev1.NodeAddress {
	var all []corev1.NodeAddress
	for _, name := range names {
		all = append(all, corev1.NodeAddress{Address: name})
	}
	return all
}

// A cloud provider replaces the Node's addresses while the first request is pending.
func TestCloudAddresses(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		defer w.start(w.manager(nil))()
		w.mu.Lock()
		w.addresses = addresses("10.0.0.1", "203.0.113.1", "ip-10.internal", "ip-10.internal", "host.example")
		w.mu.Unlock()
		time.Sleep(templateCheckInterval + retryLimit)
		synctest.Wait()

		var got []string
		for _, request := range w.requests() {
			block, _ := pem.Decode(request.Spec.Request)
			r, err := x509.ParseCertificateRequest(block.Bytes)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, fmt.Sprint(r.DNSNames, r.IPAddresses))
		}
		slices.Sort(got)
		if want := []string{"[host.example ip-10.internal] [10.0.0.1 203.0.113.1]", "[n1] [10.0.0.1]"}; !slices.Equal(got, want) {
			t.Errorf("got requests for %q, want %q", got, want)
		}
	})
}

func TestSignerDropsAName(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(nil)
		defer w.start(k)()
		request := w.only()
		block, _ := pem.Decode(request.Spec.Request)
		granted, err := x509.ParseCertificateRequest(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		granted.IPAddresses = nil
		request.Status.Certificate = w.auth.issue(t, granted, w.life)
		w.update(request)
		synctest.Wait()
		if got := len(w.requests()); got != 1 || !k.valid() || !strings.Contains(w.logged(), "check its signer") {
			t.Errorf("got %d requests, a valid certificate: %t, and the log %q; want the certificate in use, and a backoff", got, k.valid(), w.logged())
		}

		time.Sleep(retryBase)
		synctest.Wait()
		if got := len(w.requests()); got != 2 {
			t.Errorf("got %d requests after the backoff, want 2", got)
		}
	})
}

func TestRequestWaitsWithoutTimeout(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		k := w.manager(w.auth.pair(t, "old", -time.Minute))
		defer w.start(k)()
		time.Sleep(time.Hour)
		if k.get() == nil {
			t.Error("the expired certificate is no longer served")
		}
		w.approve() // requires that there is only one request
		synctest.Wait()
		if !k.valid() {
			t.Errorf("no valid certificate after a late approval: %v", k.state())
		}
	})
}
