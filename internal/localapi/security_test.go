package localapi

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/localapi/auditlog"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSecurity(t *testing.T) {
	policy, err := auditlog.LoadPolicy("")
	if err != nil {
		t.Fatal(err)
	}
	auditFile := filepath.Join(t.TempDir(), "audit.log")
	s := start(t, func(cfg *Config) {
		cfg.Security = Security{
			PodSecurity:            "baseline",
			DenyServiceExternalIPs: true,
			CipherSuites:           []uint16{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256},
			Audit:                  auditlog.New(auditlog.Config{Path: auditFile, MaxSize: 1, MaxBackups: 1, Report: func(err error) { t.Error(err) }}).Backend(),
			AuditPolicy:            policy,
		}
	})
	createNode(t, s)
	t.Run("default Pod Security level", func(t *testing.T) { testDefaultPodSecurity(t, s) })
	t.Run("external IPs", func(t *testing.T) { testDenyExternalIPs(t, s) })
	t.Run("cipher suites", func(t *testing.T) { testCipherSuites(t, s) })
	t.Run("audit log", func(t *testing.T) { testAuditLog(t, s, auditFile) })
	t.Run("revoke an account", func(t *testing.T) { testRevokeAccount(t, s) })
	t.Run("replace the administrator", func(t *testing.T) { testReplaceAdmin(t, s) })
}

func testDefaultPodSecurity(t *testing.T, s *Server) {
	admin := clientFor(t, s.AdminConfig())
	newNamespace(t, admin, "tenant")
	newNamespace(t, admin, "trusted")
	label := `{"metadata":{"labels":{"pod-security.kubernetes.io/enforce":"privileged"}}}`
	if _, err := admin.CoreV1().Namespaces().Patch(t.Context(), "trusted", "application/merge-patch+json", []byte(label), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	create := func(client kubernetes.Interface, namespace string, annotations map[string]string) error {
		pod := testPod(namespace, "host", func(p *corev1.Pod) { p.Annotations, p.Spec.HostPID, p.Spec.NodeName = annotations, true, "node1" })
		_, err := client.CoreV1().Pods(namespace).Create(t.Context(), pod, metav1.CreateOptions{})
		return err
	}
	if err := create(admin, "tenant", nil); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "baseline") {
		t.Errorf("in a namespace without a label: got %v, want a violation of baseline", err)
	}
	for _, namespace := range []string{"trusted", metav1.NamespaceSystem} {
		testkit.Until(t, "the pod is admitted in "+namespace, func() bool { return create(admin, namespace, nil) == nil })
	}
	if err := create(clientFor(t, s.KubeletConfig()), "tenant", map[string]string{corev1.MirrorPodAnnotationKey: "hash"}); err != nil {
		t.Errorf("a mirror pod: %v", err)
	}
}

func testDenyExternalIPs(t *testing.T, s *Server) {
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}, ExternalIPs: []string{"192.0.2.7"}},
	}
	_, err := clientFor(t, s.AdminConfig()).CoreV1().Services(metav1.NamespaceDefault).Create(t.Context(), service, metav1.CreateOptions{})
	if !apierrors.IsForbidden(err) {
		t.Errorf("got %v, want Forbidden", err)
	}
}

func testCipherSuites(t *testing.T, s *Server) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.CACert())
	for suite, want := range map[uint16]bool{tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256: true, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA: false} {
		conn, err := tls.Dial("tcp", s.Address(), &tls.Config{RootCAs: roots, MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}})
		if (err == nil) != want {
			t.Errorf("%s: got %v, want accepted: %t", tls.CipherSuiteName(suite), err, want)
		}
		if err == nil {
			_ = conn.Close()
		}
	}
}

func testAuditLog(t *testing.T, s *Server, file string) {
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "audited"}, StringData: map[string]string{"only-in-the-body": "x"}}
	if _, err := clientFor(t, s.AdminConfig()).CoreV1().Secrets(metav1.NamespaceDefault).Create(t.Context(), secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var log []byte
	testkit.Until(t, "the log has the creation", func() bool {
		log, _ = os.ReadFile(file)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, `"name":"audited"`) && strings.Contains(line, `"verb":"create","user":{"username":"kubernetes-admin"`) {
				return true
			}
		}
		return false
	})
	for _, unwanted := range []string{"only-in-the-body", `"username":"system:apiserver"`, s.components.secret} {
		if strings.Contains(string(log), unwanted) {
			t.Errorf("the log contains %s", unwanted)
		}
	}
}

func testRevokeAccount(t *testing.T, s *Server) {
	admin := clientFor(t, s.AdminConfig())
	newNamespace(t, admin, wellknown.AccountsNamespace)
	apply(t, s, "", `{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: accounts},
		roleRef: {kind: ClusterRole, name: cluster-admin}, subjects: [{kind: Group, name: "system:serviceaccounts:`+wellknown.AccountsNamespace+`"}]}`)
	accounts := admin.CoreV1().ServiceAccounts(wellknown.AccountsNamespace)
	openWatch := func(name string) (kubernetes.Interface, <-chan watch.Event) {
		apply(t, s, wellknown.AccountsNamespace, "{apiVersion: v1, kind: ServiceAccount, metadata: {name: "+name+"}}")
		token, err := accounts.CreateToken(t.Context(), name, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		cfg := tokenConfig(s, token.Status.Token)
		cfg.Dial = new(net.Dialer).DialContext // otherwise the clients share a connection
		client := clientFor(t, cfg)
		var open watch.Interface
		testkit.Eventually(t, "watch", func() (err error) {
			open, err = client.CoreV1().Secrets("default").Watch(t.Context(), metav1.ListOptions{})
			return err
		})
		t.Cleanup(open.Stop)
		return client, open.ResultChan()
	}
	anna, annas := openWatch("anna")
	_, bens := openWatch("ben")

	if err := accounts.Delete(t.Context(), "anna", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the revoked account's watch ends", func() bool {
		select {
		case _, ok := <-annas:
			return !ok
		default:
			return false
		}
	})
	if _, err := anna.CoreV1().Secrets("default").List(t.Context(), metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
		t.Errorf("the revoked token: got %v, want Unauthorized", err)
	}
	apply(t, s, "default", "{apiVersion: v1, kind: Secret, metadata: {name: later}}")
	if event := <-bens; event.Type != watch.Added {
		t.Errorf("the other account's watch got %+v", event)
	}
}

func testReplaceAdmin(t *testing.T, s *Server) {
	fromKubeconfig := func() kubernetes.Interface {
		data, err := s.AdminKubeconfig()
		if err != nil {
			t.Fatal(err)
		}
		cfg, err := clientcmd.RESTConfigFromKubeConfig(data)
		if err != nil {
			t.Fatal(err)
		}
		return clientFor(t, cfg)
	}
	leaked, own := fromKubeconfig(), clientFor(t, s.AdminConfig())
	open, err := leaked.CoreV1().Secrets("").Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.ReplaceAdmin(); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the leaked certificate's watch ends", func() bool {
		select {
		case _, ok := <-open.ResultChan():
			return !ok
		default:
			return false
		}
	})
	if _, err := leaked.CoreV1().Secrets("").List(t.Context(), metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
		t.Errorf("the leaked certificate: got %v, want Unauthorized", err)
	}
	for name, client := range map[string]kubernetes.Interface{"new kubeconfig": fromKubeconfig(), "node's own client": own} {
		if _, err := client.CoreV1().Secrets("").List(t.Context(), metav1.ListOptions{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	newNamespace(t, own, "afterwards") // the controllers have reconnected
}
