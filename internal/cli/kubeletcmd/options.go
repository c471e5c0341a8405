package kubeletcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/clusternode"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// logLinks is where log shippers expect container logs, regardless of podLogsDir.
const logLinks = "/var/log/containers"

// options are the flags of the kubelet and of its config subcommands.
type options struct {
	kubeletconfig.Flags
	checkpoint     checkpointFlags
	staticPodFiles string
	readOnlyMany   string
}

// load returns the node's configuration. The error lists every problem that does not depend on the
// host. Starting and validating both use it, so that they reject the same configurations.
func (o *options) load(sources kubeletconfig.Sources) (cfg clusternode.Config, warnings []string, err error) {
	loaded, errLoad := kubeletconfig.Load(sources)
	errs := []error{errLoad}
	if _, err := kubelet.EvictionPolicy(&loaded.Kubelet); err != nil {
		errs = append(errs, fielderror.Locate(err, loaded.Place))
	}
	absolute := func(path string) string {
		if path == "" {
			return ""
		}
		path, err := filepath.Abs(path)
		errs = append(errs, err)
		return path
	}
	cfg = clusternode.Config{
		Kubelet:         &loaded.Kubelet,
		ClientAlgorithm: loaded.Keys.Client,
		ServerAlgorithm: loaded.Keys.Server,
		Kubeconfig:      o.Kubeconfig,
		Bootstrap:       o.BootstrapKubeconfig,
		Root:            absolute(o.RootDir),
		CertDir:         absolute(o.CertDir),
		LogLinks:        logLinks,
		DevicePluginDir: filepath.Clean(pluginapi.DevicePluginPath),
		RuntimeCgroup:   o.RuntimeCgroups,
		NodeIP:          o.NodeIP,
		Labels:          o.NodeLabels,
		ExternalCloud:   o.CloudProvider == "external",
		StaticPodFiles:  o.staticPodFiles,
		ReadOnlyMany:    o.readOnlyMany,
		ProviderConfig:  o.CredentialProviderConfig,
		ProviderBinDir:  absolute(o.CredentialProviderBinDir),
	}
	if o.RootDir == "" {
		errs = append(errs, errors.New("--root-dir is empty: name a directory, or omit the flag"))
	}
	if o.CloudProvider != "" && !cfg.ExternalCloud {
		errs = append(errs, fmt.Errorf("--cloud-provider %q is unknown: use external, or omit the flag", o.CloudProvider))
	}

	var errName, errCheckpoint error
	cfg.Name, errName = nodeName(o.HostnameOverride)
	cfg.Checkpoint, errCheckpoint = o.checkpoint.config(cfg.Root)
	errs = append(errs, errName, errCheckpoint, cfg.Validate())
	return cfg, loaded.Warnings(), errors.Join(errs...)
}

// nodeName returns the override or else the host name, normalized as upstream does.
func nodeName(override string) (string, error) {
	name := override
	if name == "" {
		var err error
		name, err = os.Hostname()
		if err != nil {
			return "", fmt.Errorf("node name: %w (set one with --hostname-override)", err)
		}
	}
	name = strings.ToLower(strings.TrimSpace(name))
	if name == "" {
		return "", fmt.Errorf("node name: %q is empty (set one with --hostname-override)", override)
	}
	return name, nil
}
