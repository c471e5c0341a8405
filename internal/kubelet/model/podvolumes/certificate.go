package podvolumes

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
)

// A Certificate is a credential that a signer issued to one pod. It is immutable.
type Certificate struct {
	Key   []byte // PEM, PKCS #8
	Chain []byte // PEM, leaf certificate first
}

// Certificates returns the PEM blocks of text as certificates, in order, without headers or
// surrounding text.
func Certificates(text string) []byte { return encodeCertificates(pemBlocks([]byte(text))) }

// certificate adds the files of a podCertificate source: the key and the chain, bundled or
// separate.
func (r resolver) certificate(ctx context.Context, c *content, index int, source *v1.PodCertificateProjection) error {
	got, err := r.objects.PodCertificate(ctx, r.pod, r.volume.Name, index)
	if err != nil {
		return r.waiting(RefPodCertificate, r.pod.Name, err)
	}
	for _, file := range []struct {
		path string
		data []byte
	}{
		{source.CredentialBundlePath, slices.Concat(got.Key, got.Chain)},
		{source.KeyPath, got.Key},
		{source.CertificateChainPath, got.Chain},
	} {
		if file.path != "" {
			r.putPrivately(c, file.path, file.data, source.User)
		}
	}
	return nil
}
