package nodeclient

import (
	"errors"
	"net/http"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A kubelet that receives the server's token can use it at the API server and at other kubelets. It cannot reuse
// a client certificate, so with a certificate the token is withheld. Upstream sends both, which hides that some
// kubelets of a cluster accept only the token. Those kubelets still get it, with a warning.

// transport returns the transport that adds the credentials for a kubelet.
func (c *Client) transport(k *kubelet) http.RoundTripper {
	if c.cfg.CertFile == "" || k.usesTokenFallback() {
		return c.withToken
	}
	return c.withoutToken
}

func (k *kubelet) usesTokenFallback() bool { return !k.tokenUntil.IsZero() }

// withTokenFallback calls scrape, and calls it again with the token if the kubelet rejects the client
// certificate.
func (c *Client) withTokenFallback(k *kubelet, scrape func() error) error {
	if k.usesTokenFallback() && time.Now().After(k.tokenUntil) {
		k.tokenUntil = time.Time{}
		k.disconnect() // The next handshake may offer a renewed certificate.
	}

	err := scrape()
	if c.cfg.CertFile == "" || k.usesTokenFallback() || !k.rejectedCertificate(err) {
		return err
	}
	if !c.cfg.NoTokenFallback {
		k.tokenUntil = time.Now().Add(fallbackPeriod)
		if scrape() == nil {
			return nil
		}
		k.tokenUntil = time.Time{}
	}

	rejection, _ := errors.AsType[*v1alpha1.Failure](err)
	rejection.Remedy = remedies[v1alpha1.CertificateRejected]
	return rejection
}

// rejectedCertificate reports whether err means that the kubelet has not authenticated the client certificate. A
// kubelet without a client CA requests no certificate, and may treat the request as anonymous. Any other 403 is for
// the certificate's user, whom the token would not replace.
func (k *kubelet) rejectedCertificate(err error) bool {
	reason := reasonOf(err)
	return reason == v1alpha1.Unauthorized || reason == v1alpha1.Forbidden && !k.certificateRequested
}
