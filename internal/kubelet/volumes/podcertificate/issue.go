package podcertificate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// issued is a certificate with its refresh and expiry times.
type issued struct {
	podvolumes.Certificate
	refresh time.Time // the signer's beginRefreshAt
	expires time.Time
}

// A rejection is a signer's final decision not to issue a certificate.
type rejection struct {
	kind            string // the request's condition type: Denied or Failed
	request         string // namespace/name
	reason, message string
}

func (r *rejection) Error() string {
	verb := "was denied"
	if r.kind == certificatesv1.PodCertificateRequestConditionTypeFailed {
		verb = "failed"
	}
	return fmt.Sprintf("PodCertificateRequest %s %s, reason=%q, message=%q", r.request, verb, r.reason, r.message)
}

// errDeleted is returned when a request is deleted before the signer responds.
var errDeleted = errors.New("the PodCertificateRequest was deleted before the signer responded")

// issue requests a certificate for key and waits for the signer. If key is empty, issue generates it first.
func (m *Manager) issue(ctx context.Context, p *projection, key *privateKey) (issued, error) {
	if key.pem == nil {
		generated, err := m.newKey(ctx, p)
		if err != nil {
			return issued{}, err
		}
		*key = generated
	}
	pending, err := m.createRequest(ctx, p, *key)
	if err != nil {
		return issued{}, err
	}
	resp, err := m.await(ctx, pending)
	if err != nil {
		return issued{}, err
	}
	chain := podvolumes.Certificates(resp.Status.CertificateChain)
	if len(chain) == 0 || resp.Status.BeginRefreshAt == nil || resp.Status.NotAfter == nil {
		return issued{}, fmt.Errorf("the status of PodCertificateRequest %s/%s lacks a certificate, beginRefreshAt or notAfter", pending.Namespace, pending.Name)
	}
	return issued{podvolumes.Certificate{Key: key.pem, Chain: chain}, resp.Status.BeginRefreshAt.Time, resp.Status.NotAfter.Time}, nil
}

// createRequest creates the PodCertificateRequest for a key.
func (m *Manager) createRequest(ctx context.Context, p *projection, k privateKey) (*certificatesv1.PodCertificateRequest, error) {
	pod := p.owner
	node, err := m.cfg.NodeUID(ctx)
	if err != nil {
		return nil, err
	}

	name := cmp.Or(pod.Spec.ServiceAccountName, "default")
	account, err := m.cfg.Accounts(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("get the pod's service account: %w", err)
	}

	request := &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: pod.Namespace, Name: "req-" + strings.ToLower(rand.Text()),
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID}},
		},
		Spec: certificatesv1.PodCertificateRequestSpec{
			SignerName: p.source.SignerName, PodName: pod.Name, PodUID: pod.UID,
			ServiceAccountName: name, ServiceAccountUID: account.UID,
			NodeName: types.NodeName(m.cfg.Node), NodeUID: node,
			MaxExpirationSeconds: p.source.MaxExpirationSeconds, StubPKCS10Request: k.proof,
			UnverifiedUserAnnotations: p.source.UserAnnotations,
		},
	}
	created, err := m.cfg.Requests(pod.Namespace).Create(ctx, request, metav1.CreateOptions{})
	if err != nil {
		return nil, fmt.Errorf("create a PodCertificateRequest: %w", err)
	}
	return created, nil
}

// await waits, without a timeout, for the signer to respond.
func (m *Manager) await(ctx context.Context, pending *certificatesv1.PodCertificateRequest) (*certificatesv1.PodCertificateRequest, error) {
	client := m.cfg.Requests(pending.Namespace)
	// A cluster node may read only its own requests.
	selector := fields.Set{"spec.nodeName": m.cfg.Node, metav1.ObjectNameField: pending.Name}.String()
	return kubeapi.WaitFor(ctx, client, kubeapi.Condition[*certificatesv1.PodCertificateRequest]{
		What: "PodCertificateRequest " + pending.Namespace + "/" + pending.Name, Name: pending.Name, Selector: selector, Done: isIssued, Deleted: errDeleted,
	})
}

// isIssued reports whether a request was issued, or returns its rejection.
func isIssued(request *certificatesv1.PodCertificateRequest) (issued bool, err error) {
	for _, c := range request.Status.Conditions {
		if c.Status != metav1.ConditionTrue {
			continue
		}
		switch c.Type {
		case certificatesv1.PodCertificateRequestConditionTypeDenied, certificatesv1.PodCertificateRequestConditionTypeFailed:
			return false, &rejection{c.Type, request.Namespace + "/" + request.Name, c.Reason, c.Message}
		case certificatesv1.PodCertificateRequestConditionTypeIssued:
			return true, nil
		}
	}
	return false, nil
}
