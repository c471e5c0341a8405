package clusternode

import (
	"cmp"
	"net/netip"
	"path/filepath"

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
		Addresses:       n.addresses,
		Metrics:         n.metrics,
		Log:             n.log,
	})
	return err
}

// addresses returns the node's addresses, if they are known yet. It is first called after the
// kubelet is created.
func (n *Node) addresses() []netip.Addr {
	var all []netip.Addr
	for _, text := range n.kubelet.HostIPs() {
		if a, err := netip.ParseAddr(text); err == nil {
			all = append(all, a)
		}
	}
	return all
}
