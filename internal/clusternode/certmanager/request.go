package certmanager

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// approvalWarningDelay is how long a request may be pending before a warning is logged. A
// controller that approves requests does so immediately.
const approvalWarningDelay = 10 * time.Second

// templateCheckInterval is how often a pending request is compared with the node's names.
const templateCheckInterval = 10 * time.Second

// errDeleted is returned when a pending request was deleted. The API garbage-collects requests that
// are pending for a day.
var errDeleted = errors.New("the CertificateSigningRequest was deleted while pending")

// errOutdated is returned when the node's names have changed while a request was pending.
var errOutdated = errors.New("the node's addresses have changed")

// errUnusable is returned for an existing request that cannot be resumed.
var errUnusable = errors.New("the CertificateSigningRequest of this key is unusable")

// A rejection is a CertificateSigningRequest that was denied or failed.
type rejection struct {
	request         string // the name of the CertificateSigningRequest
	kind            certificatesv1.RequestConditionType
	reason, message string
}

func (r *rejection) Error() string {
	verb := "was denied"
	if r.kind == certificatesv1.CertificateFailed {
		verb = "failed"
	}
	return fmt.Sprintf("CertificateSigningRequest %s %s (reason %q, message %q): see %s",
		r.request, verb, r.reason, r.message, shellword.Command("kubectl describe certificatesigningrequest", r.request))
}

// obtain requests a certificate and switches to it. It waits for approval without a timeout, unless the
// template changes: an approver may never accept outdated names.
func (m *manager) obtain(ctx context.Context) error {
	template := m.template()
	if template == nil {
		return fmt.Errorf("the %s cannot be requested before the node has an address", m.what)
	}
	key, err := m.store.Key(cmp.Or(m.algorithm, keyalgorithm.ECDSAP256))
	if err != nil {
		return err
	}

	valid := m.valid()
	client, err := m.client(valid)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { cancel(m.awaitChange(ctx, template)) })
	issued, err := m.request(ctx, client, template, key)
	cancel(nil)
	watcher.Wait()
	if err != nil && errors.Is(context.Cause(ctx), errOutdated) {
		return errOutdated
	}
	if err != nil {
		_, isRejected := errors.AsType[*rejection](err)
		if isRejected || errors.Is(err, errUnusable) {
			return errors.Join(err, m.store.DropKey()) // the same request would be rejected again
		}
		return m.addRemedy(valid, err)
	}

	pair, err := m.store.Put(issued, key.PEM)
	// If Put returns a pair together with an error, the pair is in use and only the cleanup has failed.
	if pair.Certificate == nil {
		return errors.Join(err, m.store.DropKey())
	}
	if err != nil {
		m.log.Warn("cannot remove old certificates", "err", err)
	}
	m.use(pair.Certificate, pair.Since)
	m.log.Info("certificate issued", "file", m.store.CurrentFile(), "expires", pair.Leaf.NotAfter)
	return nil
}

// awaitChange returns errOutdated once the template has other names than requested, or nil when ctx is done.
func (m *manager) awaitChange(ctx context.Context, requested *x509.CertificateRequest) error {
	for retry.Sleep(ctx, templateCheckInterval) {
		t := m.template()
		if t != nil && (!slices.Equal(t.DNSNames, requested.DNSNames) || !slices.EqualFunc(t.IPAddresses, requested.IPAddresses, net.IP.Equal)) {
			return errOutdated
		}
	}
	return nil
}

// request creates the CertificateSigningRequest, or resumes one from before a restart, and returns
// the certificate in PEM.
func (m *manager) request(ctx context.Context, client kubeapi.CertificateSigningRequests, template *x509.CertificateRequest, key PendingKey) ([]byte, error) {
	der, err := x509.CreateCertificateRequest(rand.Reader, template, key.Signer)
	if err != nil {
		return nil, fmt.Errorf("create a certificate request: %w", err)
	}
	name, err := requestName(m.signer, der)
	if err != nil {
		return nil, err
	}

	usages := []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature, m.usage}
	if isRSA(key) {
		usages = append(usages, certificatesv1.UsageKeyEncipherment) // as upstream, which approvers expect
	}

	_, err = client.Create(ctx, &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request:    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
			SignerName: m.signer,
			Usages:     usages,
		},
	}, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		var existing *certificatesv1.CertificateSigningRequest
		existing, err = client.Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			err = checkSameKey(existing, der)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create CertificateSigningRequest %s: %w", name, err)
	}

	issued, err := m.await(ctx, client, name)
	if err != nil {
		return nil, err
	}
	if leaf, err := parseLeaf(issued); err != nil || !time.Now().Before(leaf.NotAfter) {
		return nil, fmt.Errorf("%s has no currently valid certificate: %w", name, errors.Join(errUnusable, err))
	}
	return issued, nil
}

// requestName derives a name from the key, subject, names and signer, so that repeating a request
// creates only one object. The request's bytes cannot serve: its signature differs each time.
func requestName(signer string, der []byte) (string, error) {
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return "", fmt.Errorf("create a certificate request: %w", err)
	}
	names := slices.Clone(request.DNSNames)
	for _, ip := range request.IPAddresses {
		names = append(names, ip.String())
	}
	slices.Sort(names)
	h := sha256.New()
	_, _ = fmt.Fprintf(h, "%s\n%s\n%q\n%x\n", signer, request.Subject, names, request.RawSubjectPublicKeyInfo) // never fails
	return "node-csr-" + hex.EncodeToString(h.Sum(nil))[:32], nil
}

// checkSameKey verifies that an existing request is for the key of der.
func checkSameKey(request *certificatesv1.CertificateSigningRequest, der []byte) error {
	own, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return err
	}
	block, _ := pem.Decode(request.Spec.Request)
	if block == nil {
		return fmt.Errorf("the existing request contains no PEM: %w", errUnusable)
	}
	other, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil || !slices.Equal(other.RawSubjectPublicKeyInfo, own.RawSubjectPublicKeyInfo) {
		return fmt.Errorf("the existing request is for another key: %w", errUnusable)
	}
	return nil
}

func parseLeaf(data []byte) (*x509.Certificate, error) {
	for {
		block, rest := pem.Decode(data)
		if block == nil {
			return nil, errors.New("no PEM certificate found")
		}
		if block.Type == "CERTIFICATE" {
			return x509.ParseCertificate(block.Bytes)
		}
		data = rest
	}
}

// await waits until the request is issued or rejected. If it remains pending, await logs the
// command that approves it.
func (m *manager) await(ctx context.Context, client kubeapi.CertificateSigningRequests, name string) ([]byte, error) {
	warn := time.AfterFunc(approvalWarningDelay, func() {
		approve := shellword.Command("kubectl certificate approve", name)
		waiting := fmt.Errorf("the %s waits for approval: %s", m.what, approve)
		m.mu.Lock()
		changed := m.lastErr == nil || m.lastErr.Error() != waiting.Error()
		m.lastErr = waiting
		m.mu.Unlock()
		if changed {
			m.log.Warn("a certificate request waits for approval", "object", name, "command", approve.String())
		}
	})
	defer warn.Stop()

	selector := fields.OneTermEqualSelector(metav1.ObjectNameField, name).String()
	result, err := kubeapi.WaitFor(ctx, client, kubeapi.Condition[*certificatesv1.CertificateSigningRequest]{
		What:     "CertificateSigningRequest " + name,
		Name:     name,
		Selector: selector,
		Done:     isIssued,
		Deleted:  errDeleted,
	})
	if err != nil {
		return nil, err
	}
	return result.Status.Certificate, nil
}

// isIssued reports whether a request has a certificate, or returns its rejection.
func isIssued(request *certificatesv1.CertificateSigningRequest) (issued bool, err error) {
	for _, c := range request.Status.Conditions {
		if c.Status == corev1.ConditionFalse || c.Status == corev1.ConditionUnknown {
			continue
		}
		if c.Type == certificatesv1.CertificateDenied || c.Type == certificatesv1.CertificateFailed {
			return false, &rejection{request.Name, c.Type, c.Reason, strings.TrimSpace(c.Message)}
		}
	}
	return len(request.Status.Certificate) > 0, nil
}
