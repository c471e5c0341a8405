// Package nodeconfig defines, loads and validates the configuration of a
// standalone node, persists the one of its last start, and derives the
// configuration of the kubelet, the provisioner and the private containerd.
package nodeconfig

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/diskconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/dnsconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// APIVersion and Kind identify a configuration file.
const (
	APIVersion = "holdfast.dev/v1alpha1"
	Kind       = "NodeConfiguration"
)

// Config describes one node. Its JSON names are the keys of the file that "holdfast up --config"
// reads. Flags have the same names in kebab case and override the file.
type Config struct {
	// RootDir contains all of the node's state. Default /var/lib/holdfast.
	RootDir string `json:"rootDir,omitempty"`

	// ManifestDir is the directory that manifests are read from. Default <rootDir>/manifests, which
	// is created if needed; any other directory may appear after the start.
	ManifestDir string `json:"manifestDir,omitempty"`

	// ManifestURL is an additional source of pods. Default: none.
	ManifestURL manifesturl.Source `json:"manifestURL,omitzero"`

	// ManifestRepository is a git repository whose manifests are applied beside those of ManifestDir.
	// Default: none.
	ManifestRepository gitconfig.Settings `json:"manifestRepository,omitzero"`

	// NodeName is the name of the Node object. Default: the name of the last start, and at the
	// first start the host name in lower case. An invalid or changed name fails the start.
	NodeName string `json:"nodeName,omitempty"`

	// APIPort is the port of the embedded API, on loopback and on the pod bridge. Default 6443; an
	// explicit 0 selects a free port.
	APIPort *int `json:"apiPort,omitempty"`

	// BindAddress lists additional host addresses on which the embedded API listens, on the same
	// port: 0.0.0.0 for all IPv4 addresses, :: for all. Default: none. An address that no interface
	// has yet is reported by "holdfast status" and does not fail the start.
	BindAddress []string `json:"bindAddress,omitempty"`

	// APINames lists additional names and addresses for the API's certificate. BindAddress and the
	// host name are always included.
	APINames []string `json:"apiNames,omitempty"`

	// KubeletPort is the port of the kubelet API. Default 10250; 0 selects a free port.
	KubeletPort *int `json:"kubeletPort,omitempty"`

	// ContainerRuntimeEndpoint names an external runtime, such as
	// unix:///run/containerd/containerd.sock. Default: a private containerd.
	ContainerRuntimeEndpoint string `json:"containerRuntimeEndpoint,omitempty"`

	// PodCIDR is the IPv4 subnet of pod addresses. Default: a /24 that is unused on this host,
	// chosen once. The start fails if it overlaps a route or changes while pods run. It cannot be
	// set with an external runtime, whose own network configuration applies. An IPv6 subnet after
	// a comma makes pods dual-stack.
	PodCIDR string `json:"podCIDR,omitempty"`

	// ServiceCIDR is the IPv4 range of cluster IPs, from /12 to /28. Default: a range that is unused
	// on this host, chosen once. The start fails if a new node's range overlaps a route, or if it
	// differs from the range of an existing node. An IPv6 range after a comma, from /64 to /120,
	// enables IPv6 Services; it may be added later, and needs an IPv6 subnet in PodCIDR.
	ServiceCIDR string `json:"serviceCIDR,omitempty"`

	// Network configures NetworkPolicies, access from other hosts, and load balancers.
	Network Network `json:"network,omitzero"`

	// PLEGThreshold is how long relisting may fail before the node becomes not ready ("PLEG is not
	// healthy"). Default 3m, upstream's fixed value; at least 10s. Too low a value makes a slow
	// node flap.
	PLEGThreshold *metav1.Duration `json:"plegThreshold,omitempty"`

	// ShutdownTimeout is how long a shutdown of the host waits for the pods, in total. Grace periods that do
	// not fit are shortened. Default 5m; from 10s to 30m.
	ShutdownTimeout *metav1.Duration `json:"shutdownTimeout,omitempty"`

	// Kubelet contains fields of upstream's KubeletConfiguration.
	Kubelet KubeletSettings `json:"kubelet,omitzero"`

	// Images configures registry access: mirrors, credentials, proxies.
	Images registries.Config `json:"images,omitzero"`

	// Disks configures the volumes that claims are bound to. Default: directories in
	// <rootDir>/volumes.
	Disks diskconfig.Config `json:"disks,omitzero"`

	// Notifications configures the messages about problems. Default: none.
	Notifications Notifications `json:"notifications,omitzero"`

	// Silences lists problems that are neither shown nor sent. Default: none.
	Silences []health.Silence `json:"silences,omitempty"`

	// Snapshots configures the periodic backups of the node's state. Default: twice a day, five
	// retained in <rootDir>/snapshots.
	Snapshots Snapshots `json:"snapshots,omitzero"`

	// Backups configures the scheduled backups of the node and its claims. Default: none.
	Backups Backups `json:"backups,omitzero"`

	// DNS adds names and forward zones to the DNS server. It cannot be set with an external runtime.
	DNS dnsconfig.Settings `json:"dns,omitzero"`

	// Security contains optional restrictions, and the profile that turns them all on.
	Security Security `json:"security,omitzero"`

	// ServiceAccountIssuer is the https URL that service account tokens name as their issuer. Tokens
	// of earlier issuers stay valid. Default https://kubernetes.default.svc.cluster.local.
	ServiceAccountIssuer string `json:"serviceAccountIssuer,omitempty"`

	// RuntimeHandlers are OCI runtimes, besides the bundled runc, that RuntimeClasses can name.
	// Default: none. They cannot be set with an external runtime.
	RuntimeHandlers []runtimehost.Handler `json:"runtimeHandlers,omitempty"`

	// PodsPerShim is how many pods may share a containerd shim, and restart if it is killed. Default
	// 10; 1 gives each pod its own. It applies to new pods, and cannot be set with an external runtime.
	PodsPerShim *int `json:"podsPerShim,omitempty"`

	// Preemption is whether a pending pod that does not fit displaces pods of lower priority. Default true.
	Preemption *bool `json:"preemption,omitempty"`

	// AutomaticRollback is whether the node returns an application to its last good revision when an
	// edit fails and no data is at risk. Default true.
	AutomaticRollback *bool `json:"automaticRollback,omitempty"`

	// PinImages is whether the pods of an application run the digests that its tags resolved to at its
	// rollout. Default true.
	PinImages *bool `json:"pinImages,omitempty"`

	// RestartOnChange is whether an edit of a ConfigMap or Secret in the sources replaces the pods that use it.
	// Default true.
	RestartOnChange *bool `json:"restartOnChange,omitempty"`

	// OneWriter is whether a server of an application waits while another pod runs the same program on its data.
	// Default true.
	OneWriter *bool `json:"oneWriter,omitempty"`

	// FollowContainerLimits is whether a node in a container offers only the container's memory and CPU.
	// Default true.
	FollowContainerLimits *bool `json:"followContainerLimits,omitempty"`

	// StandardPaths is whether the node provides /var/log/pods, /var/log/containers and /var/lib/kubelet
	// where no other kubelet does. Default: it does once a pod mounts them, and the node in the default
	// root directory provides the logs from its start. True extends that to any root directory.
	StandardPaths *bool `json:"standardPaths,omitempty"`

	// ImageCredentialProviderConfig is a file or directory with upstream's
	// CredentialProviderConfig, and ImageCredentialProviderBinDir the directory of the plugins that
	// it names. Set both or neither. Default: neither.
	ImageCredentialProviderConfig string `json:"imageCredentialProviderConfig,omitempty"`
	ImageCredentialProviderBinDir string `json:"imageCredentialProviderBinDir,omitempty"`

	// Removed names the [RemovedSettings] that the configuration file still has.
	Removed []string `json:"-"`

	// Invocation is how the node was started. It is saved with the configuration, but is not a key of
	// the file.
	Invocation Invocation `json:"-"`

	// Fallback is set if the node runs with its last good settings because the present settings have failed.
	Fallback *Fallback `json:"-"`

	// LogFile is the file that standard error is redirected to, if the node owns it. The node
	// limits it and one older copy to 16 MiB each. Default: standard error is left alone.
	LogFile string `json:"-"`

	// Log receives the operator's log. Progress is called at each startup step, and Ready once when
	// the node is ready; both may be nil.
	Log      *slog.Logger             `json:"-"`
	Progress func(step string)        `json:"-"`
	Ready    func(*instance.Instance) `json:"-"`
}

// Default ports, as in Kubernetes.
const (
	DefaultAPIPort     = 6443
	DefaultKubeletPort = 10250
)

// minPLEGThreshold allows for two relists, one of them slow.
const minPLEGThreshold = 10 * time.Second

// RelistThreshold returns PLEGThreshold, or 0 for the default.
func (c *Config) RelistThreshold() time.Duration {
	if c.PLEGThreshold == nil {
		return 0
	}
	return c.PLEGThreshold.Duration
}

// The default and the range of ShutdownTimeout. systemd forces a shutdown that has taken 30 minutes.
const (
	defaultShutdownTimeout = 5 * time.Minute
	minShutdownTimeout     = 10 * time.Second
	maxShutdownTimeout     = 30 * time.Minute
)

// HostShutdownTimeout returns ShutdownTimeout, or its default.
func (c *Config) HostShutdownTimeout() time.Duration {
	if c.ShutdownTimeout == nil {
		return defaultShutdownTimeout
	}
	return c.ShutdownTimeout.Duration
}

// Complete returns c with defaults applied, and all validation errors. It does not check the files that
// [Config.CheckPullFiles] checks.
func (c Config) Complete() (Config, error) {
	c.redactPastedCredentials("")
	c, err := c.withDefaults()
	if err != nil {
		return c, err
	}
	return c, c.validate()
}

func (c Config) withDefaults() (Config, error) {
	if c.RootDir == "" {
		c.RootDir = instance.DefaultRoot
	}
	root, err := instance.DefaultRegistry.Resolve(c.RootDir)
	if err != nil {
		return c, fmt.Errorf("root directory: %w", err)
	}
	c.RootDir = root

	if c.ManifestDir == "" {
		c.ManifestDir = filepath.Join(c.RootDir, "manifests")
	}
	c.ManifestDir, err = filepath.Abs(c.ManifestDir)
	if err != nil {
		return c, fmt.Errorf("manifest directory: %w", err)
	}
	c.ManifestURL, err = c.ManifestURL.Absolute()
	if err != nil {
		return c, fielderror.Errorf("manifestURL", "%w", err)
	}
	c.ManifestRepository, err = c.ManifestRepository.Absolute()
	if err != nil {
		return c, fielderror.Errorf("manifestRepository", "%w", err)
	}
	c.Images, err = c.Images.Absolute()
	if err != nil {
		return c, fielderror.Errorf("images", "%w", err)
	}
	if err := c.resolveProviderPaths(); err != nil {
		return c, err
	}
	if err := c.completeSecurity(); err != nil {
		return c, err
	}

	if c.NodeName == "" {
		host, err := os.Hostname()
		if err != nil {
			return c, fmt.Errorf("determine the node name: %w", err)
		}
		c.NodeName = strings.ToLower(host)
	}
	if c.APIPort == nil {
		c.APIPort = new(DefaultAPIPort)
	}
	if c.KubeletPort == nil {
		c.KubeletPort = new(DefaultKubeletPort)
	}
	if c.Progress == nil {
		c.Progress = func(string) {}
	}
	if c.Ready == nil {
		c.Ready = func(*instance.Instance) {}
	}
	return c, nil
}

// validate returns all of c's errors, joined.
func (c Config) validate() error {
	var errs []error
	if filepath.Dir(c.RootDir) == "/" {
		errs = append(errs, fielderror.Clausef("rootDir", "%q: want a dedicated directory at least two levels deep, such as %s", c.RootDir, instance.DefaultRoot))
	}
	errs = append(errs, c.checkRootDir())
	for _, problem := range validation.IsDNS1123Subdomain(c.NodeName) {
		errs = append(errs, fielderror.Clausef("nodeName", "%q: %s (set one with --node-name)", c.NodeName, problem))
	}
	for name, port := range map[string]int{"apiPort": *c.APIPort, "kubeletPort": *c.KubeletPort} {
		if port < 0 || port > 65535 {
			errs = append(errs, fielderror.Errorf(name, "%d is not a valid port: want 0 (any free port) to 65535", port))
		}
	}
	if *c.APIPort != 0 && *c.APIPort == *c.KubeletPort {
		errs = append(errs, fielderror.Clausef("apiPort", "and kubeletPort are both %d", *c.APIPort))
	}
	if e := c.ContainerRuntimeEndpoint; e != "" && !strings.HasPrefix(e, "unix://") {
		errs = append(errs, fielderror.Clausef("containerRuntimeEndpoint", "%q: want a unix socket, such as unix:///run/containerd/containerd.sock", e))
	}
	if t := c.PLEGThreshold; t != nil && t.Duration < minPLEGThreshold {
		errs = append(errs, fielderror.Errorf("plegThreshold", "%v is too short: at least %v", t.Duration, minPLEGThreshold))
	}
	if t := c.HostShutdownTimeout(); t < minShutdownTimeout || t > maxShutdownTimeout {
		errs = append(errs, fielderror.Errorf("shutdownTimeout", "%v is out of range: want %v to %v", t, minShutdownTimeout, maxShutdownTimeout))
	}
	if _, err := c.ServiceRanges(); err != nil {
		errs = append(errs, err)
	}
	if _, err := c.PodSubnets(); err != nil {
		errs = append(errs, err)
	}
	if err := c.ManifestURL.Check("manifestURL"); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, c.ManifestRepository.Validate())
	if err := c.checkImages(); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, c.checkRuntime())
	errs = append(errs, c.checkSnapshots(), c.checkBackups(), c.Notifications.validate())
	errs = append(errs, c.checkDNS(), c.checkSecurity())
	errs = append(errs, c.checkProviderPaths())
	if _, err := c.DiskSettings(); err != nil {
		errs = append(errs, err)
	}
	errs = append(errs, c.validateExternalAccess()...)
	errs = append(errs, c.validateNetwork()...)
	errs = append(errs, c.checkSilences()...)
	errs = append(errs, c.Kubelet.validate()...)
	return errors.Join(errs...)
}
