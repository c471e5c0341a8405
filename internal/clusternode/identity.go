package clusternode

import (
	"cmp"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/clusternode/certmanager"
	"github.com/holdfast-dev/holdfast/internal/kube/certfile"
)

// openIdentity loads the node's client and serving credentials, and the client CAs.
func (n *Node) openIdentity() (err error) {
	k := n.cfg.Kubelet
	if ca := k.Authentication.X509.ClientCAFile; ca != "" {
		n.clientCAs = certfile.NewPool(ca, nil, certmanager.LogReload(n.log, ca)).CertPool
	}
	n.identity, err = certmanager.New(certmanager.Config{
		Node:            n.cfg.Name,
		Kubeconfig:      n.cfg.Kubeconfig,
		Bootstrap:       n.cfg.Bootstrap,
		Dir:             cmp.Or(n.cfg.CertDir, filepath.Join(n.cfg.Root, "pki")),
		Rotate:          k.RotateCertificates,
		ServerBootstrap: k.ServerTLSBootstrap && n.cfg.Kubeconfig != "",
		ServingCert:     k.TLSCertFile,
		ServingKey:      k.TLSPrivateKeyFile,
		ClientAlgorithm: n.cfg.ClientAlgorithm,
		ServerAlgorithm: n.cfg.ServerAlgorithm,
		Addresses:       func() []v1.NodeAddress { return n.kubelet.Addresses() }, // n.kubelet is set before Run
		Metrics:         n.metrics,
		Log:             n.log,
	})
	return err
}
