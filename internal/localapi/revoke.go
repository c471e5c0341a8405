package localapi

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// ReplaceAdmin issues a new certificate for the administrator and revokes all earlier ones. It
// closes every connection, because a watch or a session is authenticated only when it begins.
func (s *Server) ReplaceAdmin() error {
	if err := s.pki.Revoke(s.certs.admin); err != nil {
		return err
	}
	s.log.Info("replaced the administrator's certificate and revoked the earlier ones")
	s.accepted.closeAll()
	return s.applyRenewedCertificates([]string{adminFile})
}

// RevokeStoredAdmin is ReplaceAdmin for the certificate directory of a server that does not run. The
// new certificate is issued at its next start.
func RevokeStoredAdmin(pkiDir string) error { return pki.RevokeStored(pkiDir, adminFile) }

// VerifyClient returns an error for a client certificate that was revoked.
func (s *Server) VerifyClient(cert *x509.Certificate) error { return s.certs.admin.Verify(cert) }

// CloseOnRevocation returns a listener whose connections ReplaceAdmin closes. It is for other servers
// that accept the administrator's certificate.
func (s *Server) CloseOnRevocation(l net.Listener) net.Listener { return s.accepted.track(l) }

// enforceRevocations makes the deletion of an account final: it is recorded, and closes the connections of the
// account's watches and sessions. An account is a ServiceAccount that "holdfast kubeconfig" has created, and that
// its flag --revoke deletes.
func (s *Server) enforceRevocations(cfg *genericapiserver.Config, a *api) error {
	serviceAccounts := a.informers.Core().V1().ServiceAccounts()
	_, err := serviceAccounts.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: func(obj any) {
		if tombstone, ok := obj.(cache.DeletedFinalStateUnknown); ok {
			obj = tombstone.Obj
		}
		account, ok := obj.(*corev1.ServiceAccount)
		if !ok || account.Namespace != wellknown.AccountsNamespace {
			return
		}
		if err := s.revocations.Add(account.UID); err != nil {
			s.log.Error("cannot record a revoked account; a restore would make it valid again", "name", account.Name, "err", err)
		}
		s.accepted.closeAccount(account.Name)
	}})
	if err != nil {
		return fmt.Errorf("watch the accounts: %w", err)
	}

	s.accounts = serviceAccounts.Lister().ServiceAccounts(wellknown.AccountsNamespace)
	buildChain := cfg.BuildHandlerChainFunc
	cfg.BuildHandlerChainFunc = func(next http.Handler, cfg *genericapiserver.Config) http.Handler {
		return buildChain(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			user, ok := request.UserFrom(r.Context())
			if ok && !s.AdmitAccount(r, authenticationv1.UserInfo{Username: user.GetName(), UID: user.GetUID()}) {
				http.Error(w, "the account was revoked", http.StatusUnauthorized)
				return
			}
			next.ServeHTTP(w, r)
		}), cfg)
	}
	return nil
}

// AdmitAccount returns false if a request comes from an account that was revoked, whose token stays
// in caches for a while, and which a restored store may contain. It also arranges that a later revocation
// closes the request's connection, if that was accepted through CloseOnRevocation.
func (s *Server) AdmitAccount(r *http.Request, user authenticationv1.UserInfo) bool {
	namespace, account, err := serviceaccount.SplitUsername(user.Username)
	isAccount := err == nil && namespace == wellknown.AccountsNamespace
	isImpersonated := user.UID == ""
	if !isAccount || isImpersonated {
		return true
	}
	// The connection is recorded before the account is checked. So a concurrent deletion either fails the
	// check or closes the connection.
	s.accepted.addAccount(r, account)
	_, err = s.accounts.Get(account)
	return err == nil && !s.revocations.Has(types.UID(user.UID))
}

// AccountProblems returns an error for each limited account that could become root on the host.
func (s *Server) AccountProblems() []health.Problem { return s.guard.Problems() }

// deleteRestoredAccounts deletes the revoked accounts that a restore has brought back, along with their bindings.
// A webhook may reject that until its pod runs, so it retries until ctx is done.
func (s *Server) deleteRestoredAccounts(ctx context.Context, client kubernetes.Interface) {
	for attempt := 1; ; attempt++ {
		err := accounts.New(client, s.cfg.Security.PodSecurity, nil).RevokeAgain(ctx, s.revocations)
		if err == nil || !retry.Sleep(ctx, retry.Backoff(attempt, time.Second, time.Minute)) {
			return
		}
		if attempt == 1 {
			s.log.Warn("cannot delete revoked accounts; will retry", "err", err)
		}
	}
}
