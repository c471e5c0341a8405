// Package upflags defines the flags of `holdfast up`, and resolves them to a node's configuration.
//
// The flags have three sources: the command line, the record of the last start, and the command of
// a systemd unit. The package starts no goroutines and writes no files.
package upflags

import (
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

// Flags are the flags of one start. Call Bind or BindSettings before any other method.
type Flags struct {
	// RootDir is the value of the global flag --root-dir. If RootDirGiven is false, RootDir has
	// that flag's default value, and the configuration file can override it.
	RootDir      string
	RootDirGiven bool

	// Detach requests a start in the background.
	Detach bool
	// Detached is set in the background process that Detach starts.
	Detached bool
	// Rollback uses the saved settings, without reading the configuration file.
	Rollback bool
	Verbose  bool

	// dir is the directory at which relative paths start. It is empty for the working directory.
	dir string
	// defaultFile is the configuration file of the node in defaultRoot.
	defaultFile, defaultRoot string
	// set contains the flags that configure the node. The fields below receive their values.
	set *pflag.FlagSet

	configPath      string
	manifestDir     string
	manifestURL     string
	repository      gitconfig.Settings
	nodeName        string
	apiPort         int
	bindAddress     []string
	apiNames        []string
	kubeletPort     int
	runtimeEndpoint string
	podCIDR         string
	providerConfig  string // path of the configuration of image credential providers
	providerBinDir  string
}

// Parse returns the flags that a start has recorded, for the node in root.
func Parse(recorded nodeconfig.Invocation, root string) (*Flags, error) {
	f := &Flags{RootDir: root, RootDirGiven: true, dir: recorded.Dir}
	flags := pflag.NewFlagSet("up", pflag.ContinueOnError)
	f.BindSettings(flags)
	err := flags.Parse(recorded.Flags)
	return f, err
}

// Bind adds all flags to flags.
func (f *Flags) Bind(flags *pflag.FlagSet) {
	f.BindSettings(flags)
	flags.BoolVar(&f.Detach, "detach", false, "run in the background, and return when the node is ready")
	flags.BoolVar(&f.Detached, "detached", false, "")
	flags.Lookup("detached").Hidden = true
	flags.BoolVar(&f.Rollback, "rollback", false, "")
	flags.Lookup("rollback").Hidden = true
	flags.BoolVarP(&f.Verbose, "verbose", "v", false, "enable debug logging")
}

// BindSettings adds the flags that configure the node to a flag set.
func (f *Flags) BindSettings(set *pflag.FlagSet) {
	flags := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	flags.StringVar(&f.configPath, "config", "", "configuration file (kind NodeConfiguration); flags override it (default "+DefaultConfigFile+", for the default root directory)")
	flags.StringVar(&f.manifestDir, "manifest-dir", "", `directory to read manifests from (default "<root-dir>/manifests")`)
	flags.StringVar(&f.manifestURL, "manifest-url", "", "additional URL to read pods from: https://, http:// or unix:///path/of/socket:/path (default none)")
	flags.StringVar(&f.repository.URL, "manifest-repository", "", "git repository to read manifests from: https://, ssh:// or USER@HOST:PATH (default none)")
	flags.StringVar(&f.repository.Ref, "manifest-repository-ref", "", "branch, tag or commit of the repository (default its default branch)")
	flags.StringSliceVar(&f.repository.Paths, "manifest-repository-paths", nil, "directories of the repository to read, with {node} for the node's name (default all)")
	flags.StringVar(&f.repository.TokenFile, "manifest-repository-token-file", "", "file with the repository's token, for https:// (default none)")
	flags.StringVar(&f.repository.SSHKeyFile, "manifest-repository-ssh-key-file", "", "file with the private key, for SSH")
	flags.StringVar(&f.repository.KnownHostsFile, "manifest-repository-known-hosts-file", "", "file with the server's host keys, for SSH")
	flags.StringVar(&f.nodeName, "node-name", "", "name of the node, fixed at its first start (default the host name)")
	flags.IntVar(&f.apiPort, "api-port", nodeconfig.DefaultAPIPort, "port of the Kubernetes API, 0 for any free one")
	flags.StringSliceVar(&f.bindAddress, "bind-address", nil, "host addresses on which to expose the API to other hosts, 0.0.0.0 for all IPv4 addresses, :: for all (default none: loopback and pods)")
	flags.StringSliceVar(&f.apiNames, "api-name", nil, "additional names and addresses for the API's certificate")
	flags.IntVar(&f.kubeletPort, "kubelet-port", nodeconfig.DefaultKubeletPort, "port of the kubelet's API, 0 for any free one")
	flags.StringVar(&f.runtimeEndpoint, "container-runtime-endpoint", "", "socket of an external runtime, such as unix:///run/containerd/containerd.sock (default a private containerd)")
	flags.StringVar(&f.podCIDR, "pod-cidr", "", "subnet of the pods' addresses, such as 10.99.0.0/24, or 10.99.0.0/24,fd00:99::/64 for dual-stack (default a free /24, chosen once)")
	flags.StringVar(&f.providerConfig, "image-credential-provider-config", "", "file or directory with the CredentialProviderConfig of image credential provider plugins (default none)")
	flags.StringVar(&f.providerBinDir, "image-credential-provider-bin-dir", "", "directory of the image credential provider plugins (default none)")
	f.set = flags
	f.defaultFile = DefaultConfigFile
	f.defaultRoot = instance.DefaultRoot
	set.AddFlagSet(flags)
}

// NamedAddresses returns the addresses on which the owner asks this start to expose the API. Those are
// the value of --bind-address or, without that flag, the addresses in both the configuration file and
// the environment. It works even if the file is invalid, so that a start with the last good settings
// can omit an address that the owner has since removed.
func (f *Flags) NamedAddresses() []string {
	if f.set.Changed("bind-address") {
		return f.bindAddress
	}
	return append(nodeconfig.NamedAddresses(f.ConfigFile()), defaultAddresses()...)
}

// Settings returns the configuration file's settings, overridden by the flags that were given.
func (f *Flags) Settings() (nodeconfig.Config, error) {
	cfg, err := f.load()
	if err != nil {
		return cfg, err
	}
	if f.RootDirGiven || cfg.RootDir == "" {
		cfg.RootDir = f.RootDir
	}
	given := f.set.Changed
	if given("manifest-dir") {
		cfg.ManifestDir = f.manifestDir
	}
	if given("manifest-url") {
		cfg.ManifestURL.URL = f.manifestURL
	}
	f.overrideRepository(&cfg.ManifestRepository)
	if given("node-name") {
		cfg.NodeName = f.nodeName
	}
	if given("api-port") {
		cfg.APIPort = &f.apiPort
	}
	if given("bind-address") {
		cfg.BindAddress = f.bindAddress
	}
	if given("api-name") {
		cfg.APINames = f.apiNames
	}
	if given("kubelet-port") {
		cfg.KubeletPort = &f.kubeletPort
	}
	if given("container-runtime-endpoint") {
		cfg.ContainerRuntimeEndpoint = f.runtimeEndpoint
	}
	if given("pod-cidr") {
		cfg.PodCIDR = f.podCIDR
	}
	if given("image-credential-provider-config") {
		cfg.ImageCredentialProviderConfig = f.providerConfig
	}
	if given("image-credential-provider-bin-dir") {
		cfg.ImageCredentialProviderBinDir = f.providerBinDir
	}
	cfg.Anchor(f.dir)
	return cfg, nil
}

func (f *Flags) overrideRepository(s *gitconfig.Settings) {
	given := f.set.Changed
	if given("manifest-repository") {
		s.URL = f.repository.URL
	}
	if given("manifest-repository-ref") {
		s.Ref = f.repository.Ref
	}
	if given("manifest-repository-paths") {
		s.Paths = f.repository.Paths
	}
	if given("manifest-repository-token-file") {
		s.TokenFile = f.repository.TokenFile
	}
	if given("manifest-repository-ssh-key-file") {
		s.SSHKeyFile = f.repository.SSHKeyFile
	}
	if given("manifest-repository-known-hosts-file") {
		s.KnownHostsFile = f.repository.KnownHostsFile
	}
}

// MakePathsAbsolute resolves the flags that name files, for a start in another working directory.
func (f *Flags) MakePathsAbsolute() error {
	paths := append(f.repository.Files(), &f.configPath, &f.manifestDir, &f.providerConfig, &f.providerBinDir)
	for _, path := range paths {
		if *path == "" {
			continue
		}
		absolute, err := filepath.Abs(*path)
		if err != nil {
			return err
		}
		*path = absolute
	}
	return nil
}

// Given returns the flags on the command line that configure the node. The result is never nil.
func (f *Flags) Given() []string {
	given := []string{}
	f.set.VisitAll(func(flag *pflag.Flag) {
		value := flag.Value.String()
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			value = strings.Join(list.GetSlice(), ",")
		}
		if flag.Changed {
			given = append(given, "--"+flag.Name+"="+value)
		}
	})
	return given
}

// Names lists flags without their values, which may contain credentials.
func Names(flags []string) string {
	names := make([]string, len(flags))
	for i, flag := range flags {
		names[i], _, _ = strings.Cut(flag, "=")
	}
	return strings.Join(names, ", ")
}
