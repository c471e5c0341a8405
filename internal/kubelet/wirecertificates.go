package kubelet

import (
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/volumes/podcertificate"
)

// wireCertificates makes what has certificates issued for pods.
func (k *Kubelet) wireCertificates() {
	k.certificates = podcertificate.New(podcertificate.Config{
		Requests: k.cfg.Client.PodCertificateRequests, Accounts: k.cfg.Client.ServiceAccounts, Node: k.cfg.NodeName, NodeUID: k.nodeUID,
		Recorder: k.events, Log: k.cfg.Log.With("part", "podcertificate"),
	})
	k.certificates.Subscribe(func(uid types.UID) { k.volumes.Trigger(uid) })
}
