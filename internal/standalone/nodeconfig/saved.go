package nodeconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// savedVersion is the format version of state/node.json.
const savedVersion = 1

// saved is the configuration of the last start. The next start and commands that act on a stopped
// node read it.
type saved struct {
	Version int `json:"version"`
	Config      // with the ports that were in use
}

func savedPath(in *instance.Instance) string { return in.Path("state", "node.json") }

// LoadSaved returns the configuration of the instance's last start, or the zero Config if it never
// started.
func LoadSaved(in *instance.Instance) (Config, error) {
	path := savedPath(in)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Config{}, nil
	}
	if err != nil {
		return Config{}, err
	}
	var s saved
	if err := json.Unmarshal(data, &s); err != nil {
		return Config{}, fmt.Errorf("%s is damaged: %w (remove it; the next start recreates it)", path, err)
	}
	if s.Version > savedVersion {
		return Config{}, fmt.Errorf("%s has format %d and this binary reads up to %d: %w", path, s.Version, savedVersion, instance.ErrNewer)
	}
	return s.Config, nil
}

// Save persists cfg for LoadSaved.
func Save(in *instance.Instance, cfg Config) error {
	data, err := json.MarshalIndent(saved{savedVersion, cfg}, "", "  ")
	if err != nil {
		return err
	}
	return atomicfile.Write(savedPath(in), append(data, '\n'), 0o600)
}

// Differences lists the settings in which cfg differs from the instance's last start. Port 0
// matches any port.
func Differences(in *instance.Instance, cfg Config) ([]string, error) {
	last, err := LoadSaved(in)
	if err != nil || last.RootDir == "" {
		return nil, err // the start failed before saving its configuration
	}
	var out []string
	for _, s := range []struct{ name, last, now string }{
		{"manifestDir", last.ManifestDir, cfg.ManifestDir},
		{"manifestURL", last.ManifestURL.Address(), cfg.ManifestURL.Address()},
		{"nodeName", last.NodeName, cfg.NodeName},
		{"bindAddress", strings.Join(last.BindAddress, ","), strings.Join(cfg.BindAddress, ",")},
		{"apiNames", strings.Join(last.APINames, ","), strings.Join(cfg.APINames, ",")},
		{"containerRuntimeEndpoint", last.ContainerRuntimeEndpoint, cfg.ContainerRuntimeEndpoint},
		{"imageCredentialProviderConfig", last.ImageCredentialProviderConfig, cfg.ImageCredentialProviderConfig},
		{"imageCredentialProviderBinDir", last.ImageCredentialProviderBinDir, cfg.ImageCredentialProviderBinDir},
		{"podCIDR", last.PodCIDR, cfg.PodCIDR},
		{"serviceCIDR", last.ServiceCIDR, cfg.ServiceCIDR},
	} {
		if s.last != s.now {
			out = append(out, fmt.Sprintf("%s %q, not %q", s.name, s.last, s.now))
		}
	}
	for _, p := range []struct {
		name      string
		last, now *int
	}{{"apiPort", last.APIPort, cfg.APIPort}, {"kubeletPort", last.KubeletPort, cfg.KubeletPort}} {
		if p.last != nil && p.now != nil && *p.now != 0 && *p.last != *p.now {
			out = append(out, fmt.Sprintf("%s %d, not %d", p.name, *p.last, *p.now))
		}
	}
	if !reflect.DeepEqual(last.Kubelet, cfg.Kubelet) {
		out = append(out, "different settings in the section kubelet")
	}
	if last.ManifestURL.Address() == cfg.ManifestURL.Address() && !last.ManifestURL.Equal(cfg.ManifestURL) {
		out = append(out, "different settings in the section manifestURL")
	}
	if !reflect.DeepEqual(last.Images, cfg.Images) {
		out = append(out, "different settings in the section images")
	}
	if !equality.Semantic.DeepEqual(last.Disks, cfg.Disks) {
		out = append(out, "different settings in the section disks")
	}
	return out, nil
}
