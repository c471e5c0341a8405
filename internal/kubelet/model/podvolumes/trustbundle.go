package podvolumes

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"

	certificatesv1 "k8s.io/api/certificates/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// trustBundle adds the file of a clusterTrustBundle source: the certificates of one named bundle,
// or of a signer's bundles that match the label selector.
func (r resolver) trustBundle(ctx context.Context, c *content, source *v1.ClusterTrustBundleProjection) error {
	all, err := r.objects.TrustBundles(ctx)
	if err != nil {
		return r.waiting(RefTrustBundle, describeBundles(source), err)
	}
	chosen, err := chooseBundles(all.Items, source)
	if err != nil {
		return fmt.Errorf("%s: clusterTrustBundle for %s: %w", Describe(r.volume.Name), source.Path, err)
	}
	isOptional := source.Optional != nil && *source.Optional
	if len(chosen) == 0 && !isOptional {
		return r.waiting(RefTrustBundle, describeBundles(source), errNoBundle)
	}
	r.putPrivately(c, source.Path, trustAnchors(chosen), source.User)
	return nil
}

// errNoBundle is returned when no bundle matches a required source.
var errNoBundle = errors.New("no matching bundle")

func describeBundles(source *v1.ClusterTrustBundleProjection) string {
	if source.Name != nil {
		return *source.Name
	}
	return fmt.Sprintf("of signer %q", deref(source.SignerName))
}

// chooseBundles returns the bundles that a source selects. As everywhere in the API, a nil selector
// matches nothing and an empty one everything.
func chooseBundles(all []certificatesv1.ClusterTrustBundle, source *v1.ClusterTrustBundleProjection) ([]certificatesv1.ClusterTrustBundle, error) {
	var selected func(*certificatesv1.ClusterTrustBundle) bool
	switch {
	case source.Name != nil:
		selected = func(b *certificatesv1.ClusterTrustBundle) bool { return b.Name == *source.Name }
	case source.SignerName != nil:
		selector, err := metav1.LabelSelectorAsSelector(source.LabelSelector)
		if err != nil {
			return nil, fmt.Errorf("labelSelector: %w", err)
		}
		selected = func(b *certificatesv1.ClusterTrustBundle) bool {
			return b.Spec.SignerName == *source.SignerName && selector.Matches(labels.Set(b.Labels))
		}
	default:
		return nil, errors.New("neither name nor signerName is set")
	}
	var chosen []certificatesv1.ClusterTrustBundle
	for i := range all {
		if selected(&all[i]) {
			chosen = append(chosen, all[i])
		}
	}
	return chosen, nil
}

// trustAnchors returns the certificates of bundles as PEM, sorted, deduplicated and without headers or
// comments, so that the file changes only when the set of certificates does.
func trustAnchors(bundles []certificatesv1.ClusterTrustBundle) []byte {
	var all [][]byte
	for i := range bundles {
		all = append(all, pemBlocks([]byte(bundles[i].Spec.TrustBundle))...)
	}
	slices.SortFunc(all, bytes.Compare)
	return encodeCertificates(slices.CompactFunc(all, bytes.Equal))
}

// pemBlocks returns the contents of the PEM blocks in text.
func pemBlocks(text []byte) [][]byte {
	var all [][]byte
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			return all
		}
		all = append(all, block.Bytes)
		text = rest
	}
}

// encodeCertificates encodes DER certificates as PEM, in order.
func encodeCertificates(all [][]byte) []byte {
	out := []byte{} // not nil: no certificates yield an empty file
	for _, one := range all {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: one})...)
	}
	return out
}

// putPrivately adds a file that only its owner can read, if the owner is known. The owner is the
// explicit user, or else the user that all containers run as. If the pod has an fsGroup, only the owner
// and that group can read the file. Upstream does the same.
func (r resolver) putPrivately(c *content, path string, data []byte, user *int64) {
	if user == nil && c.user == nil {
		user = fsUser(r.pod)
	}
	var mode *int32
	hasOwner := user != nil || c.user != nil
	if hasOwner || c.hasFSGroup {
		private := int32(0o600)
		mode = &private
	}
	c.put(path, data, mode, user)
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
