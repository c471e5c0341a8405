package systemdhost

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
)

// containerdConfig is the configuration from kubeadm's guide, plus the settings for a host that has
// neither CAP_SYS_RESOURCE nor a registry.
const containerdConfig = `version = 3
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.nri.v1.nri"]
[plugins."io.containerd.cri.v1.images"]
  use_local_image_pull = true
  pinned_images.sandbox = %q
  registry.config_path = "/etc/containerd/certs.d"
[plugins."io.containerd.cri.v1.runtime"]
  restrict_oom_score_adj = true
  cni = {bin_dirs = [%q], use_internal_loopback = true}
  containerd.runtimes.runc = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
  containerd.runtimes.test-handler = {runtime_type = "io.containerd.runc.v2", options = {SystemdCgroup = true}}
`

const containerdUnit = `[Service]
Type=notify
Environment=PATH=%s:/usr/sbin:/usr/bin:/sbin:/bin
ExecStart=%[1]s/containerd --log-level=warn
Delegate=yes
KillMode=process
`

const podNetwork = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "hairpinMode": true, "ipam": {"type": "host-local", "subnet": %q, "dataDir": "/run/cni"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}
]}`

// InstallContainerd configures a powered-off host to start the containerd in runtimeDir at boot,
// with its default socket, the systemd cgroup driver and a bridge for pods. The caller must import
// the pause image.
func (h *Host) InstallContainerd(runtimeDir, pause string, pods netip.Prefix) error {
	return errors.Join(
		h.Write("/etc/containerd/config.toml", fmt.Sprintf(containerdConfig, pause, filepath.Join(runtimeDir, "cni"))),
		h.Write("/etc/cni/net.d/00-pods.conflist", fmt.Sprintf(podNetwork, pods)),
		h.Enable("containerd.service", fmt.Sprintf(containerdUnit, runtimeDir)),
	)
}

// Enable installs, on a powered-off host, a unit that starts at every boot.
func (h *Host) Enable(name, unit string) error {
	wants := filepath.Join(h.Dir, "etc/units/multi-user.target.wants")
	return errors.Join(h.Write("/etc/units/"+name, unit), os.MkdirAll(wants, 0o755), os.Symlink("../"+name, filepath.Join(wants, name)))
}
