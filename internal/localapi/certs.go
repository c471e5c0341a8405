package localapi

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"slices"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// adminFile is the base name of the administrator's certificate.
const adminFile = "admin"

// certificates are the credentials of one API server and its clients.
type certificates struct {
	serving    *pki.Leaf // served by the API
	admin      *pki.Leaf // in the admin kubeconfig
	kubelet    *pki.Leaf // presented by the kubelet to the API
	toKubelet  *pki.Leaf // presented by the API to the kubelet
	frontProxy *pki.Leaf // presented by the API to aggregated API servers
}

// NodeUser returns the user name of a node's kubelet.
func NodeUser(node string) string { return "system:node:" + node }

func (s *Server) prepareCertificates() error {
	var err error
	s.pki, err = pki.Open(pki.Config{Dir: s.cfg.PKIDir, Lifetime: s.cfg.CertificateLifetime, Now: s.cfg.Now})
	if err != nil {
		return err
	}
	if err := s.pki.ClockErr(); err != nil {
		s.log.Warn("the clock is wrong", "err", err)
	}
	if err := s.prepareTokens(); err != nil {
		return err
	}

	for leaf, request := range map[**pki.Leaf]pki.Request{
		&s.certs.serving:    {File: "apiserver", User: "kube-apiserver", Names: s.servingNames(), MoreNames: s.cfg.MoreNames},
		&s.certs.admin:      {File: adminFile, User: "kubernetes-admin", Groups: []string{user.SystemPrivilegedGroup}},
		&s.certs.kubelet:    {File: "kubelet-client", User: NodeUser(s.cfg.NodeName), Groups: []string{user.NodesGroup}},
		&s.certs.toKubelet:  {File: "apiserver-kubelet-client", User: "kube-apiserver-kubelet-client", Groups: []string{user.SystemPrivilegedGroup}},
		&s.certs.frontProxy: {File: frontProxyUser, User: frontProxyUser},
	} {
		*leaf, err = s.pki.Issue(request)
		if err != nil {
			return err
		}
	}
	return nil
}

// applyRenewedCertificates applies certificates that were renewed while the API runs. names are their base
// names. The kubelet's server needs no signal: it fetches its certificate at each handshake.
func (s *Server) applyRenewedCertificates(names []string) error {
	s.serving.changed()
	// A connection stays authenticated by the certificate of its handshake, and its requests are rejected
	// once that certificate expires. So the clients must connect again.
	s.dialed.closeAll()
	if s.cfg.AdminRenewed != nil && slices.Contains(names, adminFile) {
		return s.cfg.AdminRenewed()
	}
	return nil
}

// Certificates describes every certificate of the node.
func (s *Server) Certificates() []pki.Certificate { return s.pki.Certificates() }

// CertificateProblems returns the problems that an operator must fix, such as a wrong clock or a
// certificate that could not be renewed.
func (s *Server) CertificateProblems() []error {
	problems := s.pki.Problems()
	if err := s.pki.ClockErr(); err != nil {
		problems = append(problems, err)
	}
	return problems
}

// servingNames returns every name by which a client on this node may reach the API.
func (s *Server) servingNames() []string {
	names := []string{
		"localhost", "127.0.0.1", "::1", s.cfg.NodeName,
		"kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local",
		s.ServiceIP().String(),
	}
	if s.cfg.AdvertiseAddress.IsValid() {
		names = append(names, s.cfg.AdvertiseAddress.String())
	}
	for _, l := range s.listeners {
		if ip := l.Addr().(*net.TCPAddr).IP; !ip.IsUnspecified() {
			names = append(names, ip.String())
		}
	}
	return append(names, s.cfg.Names...)
}

// CACert returns the PEM certificate of the CA, which clients of the API and of the kubelet trust.
func (s *Server) CACert() []byte { return s.pki.CertPEM() }

// KubeletServing returns the certificate of the kubelet's HTTPS server, which is renewed while the
// API runs. It is valid for the node's name, loopback and names.
func (s *Server) KubeletServing(names ...string) (*pki.Leaf, error) {
	return s.pki.Issue(pki.Request{
		File: "kubelet", User: NodeUser(s.cfg.NodeName), Groups: []string{user.NodesGroup},
		Names: append([]string{s.cfg.NodeName, "localhost", "127.0.0.1", "::1"}, names...),
	})
}

// KubeletConfig returns the client configuration of this node's kubelet.
func (s *Server) KubeletConfig() *rest.Config { return s.clientConfig(s.certs.kubelet) }

// KubeletClientConfig returns the configuration with which the API connects to the kubelet. It has
// no host, and its files are replaced when the certificate is renewed.
func (s *Server) KubeletClientConfig() *rest.Config {
	pair := s.certs.toKubelet.Pair()
	return &rest.Config{
		Dial:            s.dialKubelet,
		TLSClientConfig: rest.TLSClientConfig{CAData: s.pki.CertPEM(), CertFile: pair.CertFile, KeyFile: pair.KeyFile},
	}
}

// AdminConfig returns a client configuration with full permissions.
func (s *Server) AdminConfig() *rest.Config { return s.clientConfig(s.certs.admin) }

// clientConfig fetches the certificate at each handshake, so that a new connection uses a renewed
// certificate.
func (s *Server) clientConfig(leaf *pki.Leaf) *rest.Config {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.pki.CertPEM())
	return &rest.Config{
		Host: "https://" + s.Address(),
		Transport: utilnet.SetTransportDefaults(&http.Transport{
			DialContext:        s.dial,
			DisableCompression: true, // the traffic never leaves the host
			TLSClientConfig: &tls.Config{
				MinVersion: tls.VersionTLS12,
				RootCAs:    roots,
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
					return leaf.TLS(), nil
				},
			},
		}),
		ContentConfig: protobufContentConfig(),
	}
}

// AdminKubeconfig returns a kubeconfig file with full permissions, which amount to root on the
// node.
func (s *Server) AdminKubeconfig() ([]byte, error) {
	const name = "holdfast"
	pair := s.certs.admin.Pair()
	c := clientcmdapi.NewConfig()
	c.Clusters[name] = &clientcmdapi.Cluster{Server: "https://" + s.Address(), CertificateAuthorityData: s.pki.CertPEM()}
	c.AuthInfos[name] = &clientcmdapi.AuthInfo{ClientCertificateData: pair.Cert, ClientKeyData: pair.Key}
	c.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: name}
	c.CurrentContext = name
	data, err := clientcmd.Write(*c)
	if err != nil {
		return nil, fmt.Errorf("encode the admin kubeconfig: %w", err)
	}
	return data, nil
}
