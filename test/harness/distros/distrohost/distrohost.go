// Package distrohost runs the kubelet with distributions' settings on a test host that has systemd.
// It prepares a kit: a directory of binaries and files, and a script that uses them in the host.
package distrohost

import (
	"bytes"
	_ "embed"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/distros"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

//go:embed host.sh
var functions string

// A Kit is the directory that a host needs.
type Kit struct {
	Dir     string // an existing directory on this host
	At      string // the path of Dir in the test host
	Kubelet string // the path of holdfast-kubelet
	Runtime string // the directory of containerd
}

// Write fills the kit's directory. It links to the binaries.
func (k Kit) Write() error {
	errs := []error{
		os.Symlink(k.Kubelet, filepath.Join(k.Dir, "kubelet")),
		os.Symlink(k.Runtime, filepath.Join(k.Dir, "runtime")),
		os.Symlink("/bin/busybox", filepath.Join(k.Dir, "busybox")),
		(&systemdhost.Host{Dir: k.Dir}).InstallContainerd(filepath.Join(k.At, "runtime"), runtimehost.PauseImage, netip.MustParsePrefix("10.244.0.0/24")),
	}
	for _, name := range []string{"pause", "demo"} {
		var archive bytes.Buffer
		errs = append(errs, runtimehost.ExportImage(&archive, k.Runtime, name), os.WriteFile(filepath.Join(k.Dir, name+".tar"), archive.Bytes(), 0o644))
	}
	for _, d := range distros.Startable() {
		dir := filepath.Join(k.Dir, d.Name)
		errDir := os.Mkdir(dir, 0o755)
		args, err := d.Args(dir)
		errs = append(errs, errDir, err, os.WriteFile(filepath.Join(dir, "args"), []byte(strings.ReplaceAll(strings.Join(args, "\n"), k.Dir, k.At)), 0o644))
	}
	return errors.Join(errs...)
}

// Command returns the command that runs a script in the test host, with the functions of host.sh.
// It changes the host's network and /etc, so it must run nowhere else.
func (k Kit) Command(script string) []string {
	return []string{
		"env", "kit=" + k.At, "image=" + runtimehost.DemoImage, "node_ip=" + distros.NodeIP, "kubeconfig=" + distros.Kubeconfig,
		"manifests=" + distros.StaticPods, "manifest_url=" + distros.StaticPodURL, "resolv_conf=" + distros.ResolvConf,
		"provider_config=" + distros.ProviderConfig, "provider_dir=" + distros.ProviderBinDir,
		"sh", "-ec", functions + script,
	}
}

// HasStaticPods reports whether a distribution's kubelet reads static pods.
func HasStaticPods(d distros.Distro) bool {
	return strings.Contains(d.Fields, "staticPod") || strings.Contains(d.Flags, "--pod-manifest-path")
}
