package kubeadm

import (
	"context"
	"errors"
	"os"
)

// upstreamUnit is the unit of the upstream kubelet.
const upstreamUnit = "kubelet"

// upstreamService and kubeadmDropIn are laid out as in the packages of the kubelet and of kubeadm.
const (
	upstreamService = `[Service]
ExecStart=/usr/bin/kubelet
Restart=always
RestartSec=10
[Install]
WantedBy=multi-user.target
`
	kubeadmDropIn = `[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \
	--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
`
)

// upstreamSetup takes the binary. The upstream kubelet sets sysctls that have no namespace, so the
// node gets files with the desired values in their place.
const upstreamSetup = `ln -sf "$1" /usr/bin/kubelet
mkdir -p /run/sysctls /etc/units/kubelet.service.d
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
	kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
	name=${setting%=*}
	echo "${setting#*=}" >"/run/sysctls/${name##*/}"
	mount -o bind "/run/sysctls/${name##*/}" "/proc/sys/$name"
done`

// InstallUpstreamKubelet installs bin/tools/upstream-kubelet on a node as kubelet.service, which a
// later Init or Join starts instead of Holdfast's unit.
func (c *Cluster) InstallUpstreamKubelet(ctx context.Context, n *Node) error {
	if _, err := n.Run(ctx, "sh", "-ec", upstreamSetup, "setup", c.config.bin("tools", "upstream-kubelet")); err != nil {
		return err
	}
	n.kubelet = upstreamUnit
	return errors.Join(
		os.WriteFile(n.Path("/etc/units/kubelet.service"), []byte(upstreamService), 0o644),
		os.WriteFile(n.Path("/etc/units/kubelet.service.d/10-kubeadm.conf"), []byte(kubeadmDropIn), 0o644),
	)
}
