package objects

import (
	"context"
	"errors"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// certificates is the pod certificate manager. Neither method may block.
type certificates interface {
	PodCertificate(ctx context.Context, pod *v1.Pod, volume string, source int) (*podvolumes.Certificate, error)
	Release(uid types.UID)
}

// errNoCertificates is returned when Config.Certificates is nil.
var errNoCertificates = errors.New("pod certificates are not enabled on this node")

// PodCertificate returns the certificate for a source of a pod's projected volume, or an error if
// it has not been issued yet. It does not wait.
func (s *Store) PodCertificate(ctx context.Context, pod *v1.Pod, volume string, source int) (*podvolumes.Certificate, error) {
	if s.cfg.Certificates == nil {
		return nil, errNoCertificates
	}
	return s.cfg.Certificates.PodCertificate(ctx, pod, volume, source)
}
