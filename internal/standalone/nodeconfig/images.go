package nodeconfig

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
)

// checkImages validates the images section.
func (c Config) checkImages() error {
	errs := []error{c.Images.Check("images")}
	if c.ContainerRuntimeEndpoint == "" {
		return errors.Join(errs...)
	}
	for field, set := range map[string]bool{
		"mirrors":            len(c.Images.Mirrors) > 0,
		"disableFallback":    c.Images.DisableFallback,
		"forwardCredentials": c.Images.ForwardCredentials != nil,
		"registriesFile":     c.Images.RegistriesFile != "",
		"proxy":              !c.Images.Proxy.IsZero(),
	} {
		if set {
			errs = append(errs, fmt.Errorf("images.%s: applies only to the private containerd; configure the runtime at %s directly", field, c.ContainerRuntimeEndpoint))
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

// CredentialProviders loads and validates the configuration of the image credential provider
// plugins. It returns nil if none is configured.
func (c Config) CredentialProviders() (*credentialprovider.ProviderConfig, error) {
	const files, programs = "imageCredentialProviderConfig", "imageCredentialProviderBinDir"
	switch config, bin := c.ImageCredentialProviderConfig, c.ImageCredentialProviderBinDir; {
	case config == "" && bin == "":
		return nil, nil
	case config == "":
		return nil, fmt.Errorf("%s: required when %s is set", files, programs)
	case bin == "":
		return nil, fmt.Errorf("%s: required when %s is set", programs, files)
	}
	providers, err := credentialprovider.LoadConfig(c.ImageCredentialProviderConfig, c.ImageCredentialProviderBinDir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", files, err)
	}
	return providers, nil
}
