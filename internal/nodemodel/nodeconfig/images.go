package nodeconfig

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// checkImages validates the images section.
func (c Config) checkImages() error {
	errs := []error{c.Images.Check("images")}
	if c.ContainerRuntimeEndpoint == "" {
		return errors.Join(errs...)
	}

	isSet := map[string]bool{
		"mirrors":                len(c.Images.Mirrors) > 0,
		"disableFallback":        c.Images.DisableFallback,
		"forwardCredentials":     c.Images.ForwardCredentials,
		"registriesFile":         c.Images.RegistriesFile != "",
		"proxy":                  !c.Images.Proxy.IsZero(),
		"maxConcurrentDownloads": c.Images.MaxConcurrentDownloads != 0,
	}
	for field, set := range isSet {
		if set {
			errs = append(errs, fielderror.Errorf("images."+field, "applies only to the private containerd; configure the runtime at %s directly", c.ContainerRuntimeEndpoint))
		}
	}
	return errors.Join(errs...)
}

// resolveProviderPaths makes the credential provider paths absolute.
func (c *Config) resolveProviderPaths() error {
	for _, path := range []*string{&c.ImageCredentialProviderConfig, &c.ImageCredentialProviderBinDir} {
		if *path == "" {
			continue
		}
		full, err := filepath.Abs(*path)
		if err != nil {
			return fmt.Errorf("image credential providers: %w", err)
		}
		*path = full
	}
	return nil
}

// The keys of the image credential providers.
const (
	providerConfigKey = "imageCredentialProviderConfig"
	providerBinDirKey = "imageCredentialProviderBinDir"
)

func (c Config) checkProviderPaths() error {
	hasConfig := c.ImageCredentialProviderConfig != ""
	hasBinDir := c.ImageCredentialProviderBinDir != ""
	switch {
	case hasBinDir && !hasConfig:
		return fielderror.Errorf(providerConfigKey, "required when %s is set", providerBinDirKey)
	case hasConfig && !hasBinDir:
		return fielderror.Errorf(providerBinDirKey, "required when %s is set", providerConfigKey)
	default:
		return nil
	}
}

// CredentialProviders loads and validates the configuration of the image credential provider
// plugins. It returns nil if none is configured.
func (c Config) CredentialProviders() (*credentialprovider.ProviderConfig, error) {
	if c.ImageCredentialProviderConfig == "" {
		return nil, nil
	}
	providers, err := credentialprovider.LoadConfig(c.ImageCredentialProviderConfig, c.ImageCredentialProviderBinDir)
	if err != nil {
		return nil, fielderror.Errorf(providerConfigKey, "%w", err)
	}
	return providers, nil
}

// CheckPullFiles returns the errors of the files that only image pulls need. They never fail a start,
// because the pods that have their images can run without them.
func (c Config) CheckPullFiles() error {
	_, errProviders := c.CredentialProviders()
	return errors.Join(c.Images.CheckFiles("images"), errProviders)
}

// CheckStartupPullFiles is like [Config.CheckPullFiles], but only for the files that a node reads only at its start.
func (c Config) CheckStartupPullFiles() error {
	_, errRegistries := c.Images.Access()
	_, errProviders := c.CredentialProviders()
	return errors.Join(errRegistries, errProviders)
}
