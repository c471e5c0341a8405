package kubeletconfig

import (
	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/keyalgorithm"
)

// KeyAlgorithms are the fields that Kubernetes 1.38 has added to KubeletConfiguration. An empty one is not set.
type KeyAlgorithms struct {
	Client keyalgorithm.Name `json:"clientCertificateKeyAlgorithm,omitempty"`
	Server keyalgorithm.Name `json:"serverCertificateKeyAlgorithm,omitempty"`
}

// fileContent has all fields of a configuration file.
type fileContent struct {
	v1beta1.KubeletConfiguration `json:",inline"`
	KeyAlgorithms                `json:",inline"`
}

func (a KeyAlgorithms) validate(report reportFunc) {
	for field, name := range map[string]keyalgorithm.Name{"clientCertificateKeyAlgorithm": a.Client, "serverCertificateKeyAlgorithm": a.Server} {
		if err := name.Check(); name != "" && err != nil {
			report(field, "%v", err)
		}
	}
}
