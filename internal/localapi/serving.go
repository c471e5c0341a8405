package localapi

import (
	"sync"

	"k8s.io/apiserver/pkg/server/dynamiccertificates"

	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
)

// servingCertificate provides the API's certificate to upstream's server, which uses a renewed certificate
// from the next handshake on.
type servingCertificate struct {
	leaf *pki.Leaf

	mu        sync.Mutex // guards the field below
	listeners []dynamiccertificates.Listener
}

// Name identifies the certificate in upstream's logs.
func (*servingCertificate) Name() string { return "serving" }

// CurrentCertKeyContent returns the certificate and its key.
func (c *servingCertificate) CurrentCertKeyContent() (cert, key []byte) {
	pair := c.leaf.Pair()
	return pair.Cert, pair.Key
}

// AddListener registers a server to be notified of a renewal.
func (c *servingCertificate) AddListener(l dynamiccertificates.Listener) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.listeners = append(c.listeners, l)
}

// changed notifies the servers of a renewal.
func (c *servingCertificate) changed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.listeners {
		l.Enqueue()
	}
}
