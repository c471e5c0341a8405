package localapi

import (
	"crypto/x509"
	"net"

	"k8s.io/client-go/util/connrotation"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// ReplaceAdmin issues a new certificate for the administrator and revokes all earlier ones. It
// closes every connection, because a watch or a session is authenticated only when it begins.
func (s *Server) ReplaceAdmin() error {
	if err := s.pki.Revoke(s.certs.admin); err != nil {
		return err
	}
	s.log.Info("replaced the administrator's certificate and revoked the earlier ones")
	s.accepted.CloseAll()
	return s.useRenewed([]string{adminFile})
}

// RevokeStoredAdmin is ReplaceAdmin for the certificate directory of a server that does not run. The
// new certificate is issued at its next start.
func RevokeStoredAdmin(pkiDir string) error { return pki.RevokeStored(pkiDir, adminFile) }

// VerifyClient returns an error for a client certificate that was revoked.
func (s *Server) VerifyClient(cert *x509.Certificate) error { return s.certs.admin.Verify(cert) }

// CloseOnRevocation returns a listener whose connections ReplaceAdmin closes. It is for other servers
// that accept the administrator's certificate.
func (s *Server) CloseOnRevocation(l net.Listener) net.Listener {
	return trackedListener{l, s.accepted}
}

type trackedListener struct {
	net.Listener

	tracker *connrotation.ConnectionTracker
}

func (l trackedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.tracker.Track(conn), nil
}
