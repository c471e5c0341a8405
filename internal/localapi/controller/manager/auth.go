package manager

import (
	"context"
	"time"

	"k8s.io/apiserver/pkg/admission/plugin/policy/validating"
	"k8s.io/apiserver/pkg/cel/openapi/resolver"
	"k8s.io/client-go/informers"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/controller/certificates/cleaner"
	"k8s.io/kubernetes/pkg/controller/certificates/rootcacertpublisher"
	"k8s.io/kubernetes/pkg/controller/certificates/signer"
	"k8s.io/kubernetes/pkg/controller/clusterroleaggregation"
	"k8s.io/kubernetes/pkg/controller/serviceaccount"
	"k8s.io/kubernetes/pkg/controller/validatingadmissionpolicystatus"
	tokens "k8s.io/kubernetes/pkg/serviceaccount"
	"k8s.io/utils/clock"
)

// Upstream's defaults.
const (
	// podCertificateRequestTTL is how long a PodCertificateRequest is retained.
	podCertificateRequestTTL  = 15 * time.Minute
	signedCertificateLifetime = 365 * 24 * time.Hour
)

func (m *Manager) authControllers() []descriptor {
	return []descriptor{
		{"serviceAccounts", account("service-account-controller"), nil, m.serviceAccounts},
		{"rootCA", account("root-ca-cert-publisher"), nil, m.rootCAPublisher},
		{"clusterRoleAggregation", account("clusterrole-aggregation-controller"), nil, m.clusterRoleAggregation},
		{"serviceAccountTokens", controllerManager, on("secrets"), m.serviceAccountTokens},
		{"certificateSigning", account("certificate-controller"), on("certificatesigningrequests.certificates.k8s.io"), m.certificateSigning},
		{"podCertificateRequests", account("podcertificaterequestcleaner"), on("podcertificaterequests.certificates.k8s.io"), m.podCertificateRequestCleaner},
		{"admissionPolicyStatus", account("validatingadmissionpolicy-status-controller"), on("validatingadmissionpolicies.admissionregistration.k8s.io"), m.admissionPolicyStatus},
	}
}

func (m *Manager) serviceAccounts(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := serviceaccount.NewServiceAccountsController(klog.FromContext(ctx), f.Core().V1().ServiceAccounts(), f.Core().V1().Namespaces(),
		client.Clientset, serviceaccount.DefaultServiceAccountsControllerOptions())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) rootCAPublisher(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := rootcacertpublisher.NewPublisher(f.Core().V1().ConfigMaps(), f.Core().V1().Namespaces(), client.Clientset, m.cfg.CA.CertPEM())
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) clusterRoleAggregation(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := clusterroleaggregation.NewClusterRoleAggregation(f.Rbac().V1().ClusterRoles(), client.RbacV1())
	return loops(workers(c.Run, 1)), nil
}

func (m *Manager) podCertificateRequestCleaner(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c := cleaner.NewPCRCleanerController(client.Clientset, f.Certificates().V1().PodCertificateRequests(), clock.RealClock{},
		podCertificateRequestTTL, podCertificateRequestTTL/3)
	return loops(workers(c.Run, 1)), nil
}

// serviceAccountTokens fills in Secrets of type kubernetes.io/service-account-token.
func (m *Manager) serviceAccountTokens(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	generator, err := tokens.JWTTokenGenerator(tokens.LegacyIssuer, m.cfg.TokenKey)
	if err != nil {
		return nil, err
	}
	c, err := serviceaccount.NewTokensController(klog.FromContext(ctx), f.Core().V1().ServiceAccounts(), f.Core().V1().Secrets(), client.Clientset,
		serviceaccount.TokensControllerOptions{TokenGenerator: generator, RootCA: m.cfg.CA.CertPEM()})
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}

// certificateSigning issues the client certificates that an administrator has
// approved, and deletes old requests. Nothing is approved automatically.
func (m *Manager) certificateSigning(ctx context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	requests := f.Certificates().V1().CertificateSigningRequests()
	c, err := signer.NewKubeAPIServerClientCSRSigningController(ctx, client.Clientset, requests, m.cfg.CA.CertFile(), m.cfg.CA.KeyFile(), signedCertificateLifetime)
	if err != nil {
		return nil, err
	}
	cleanup := cleaner.NewCSRCleanerController(client.CertificatesV1().CertificateSigningRequests(), requests)
	return loops(workers(c.Run, 1), workers(cleanup.Run, 1)), nil
}

// admissionPolicyStatus type-checks the expressions of ValidatingAdmissionPolicies.
func (m *Manager) admissionPolicyStatus(_ context.Context, client client, f informers.SharedInformerFactory) (runFunc, error) {
	c, err := validatingadmissionpolicystatus.NewController(f.Admissionregistration().V1().ValidatingAdmissionPolicies(),
		client.AdmissionregistrationV1().ValidatingAdmissionPolicies(),
		&validating.TypeChecker{SchemaResolver: &resolver.ClientDiscoveryResolver{Discovery: client.Discovery()}, RestMapper: m.cfg.Mapper})
	if err != nil {
		return nil, err
	}
	return loops(workers(c.Run, 1)), nil
}
