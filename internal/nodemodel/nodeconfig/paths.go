package nodeconfig

import (
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// AnchorPath resolves a relative path against dir. It returns path unchanged if path is absolute, or if
// either argument is empty.
func AnchorPath(dir, path string) string {
	isRelative := path != "" && !filepath.IsAbs(path)
	if dir == "" || !isRelative {
		return path
	}
	return filepath.Join(dir, path)
}

// Anchor makes the relative paths of c start at dir, the working directory of another process.
// Complete would resolve them against the working directory of this process.
func (c *Config) Anchor(dir string) {
	c.redactPastedCredentials(dir)
	paths := []*string{
		&c.RootDir, &c.ManifestDir,
		&c.ManifestURL.CAFile, &c.ManifestURL.CertFile, &c.ManifestURL.KeyFile, &c.ManifestURL.BearerTokenFile, &c.ManifestURL.SignatureKeyFile,
		&c.Images.RegistriesFile, &c.Images.DockerConfigFile,
		&c.ImageCredentialProviderConfig, &c.ImageCredentialProviderBinDir,
		&c.Security.EncryptionKeyFile, &c.Security.SOPSAgeKeyFile, &c.Security.Audit.Path, &c.Security.Audit.PolicyFile,
	}
	paths = append(paths, c.ManifestRepository.Files()...)
	for i := range c.Images.Credentials {
		paths = append(paths, &c.Images.Credentials[i].PasswordFile)
	}
	for _, mirror := range c.Images.Mirrors {
		for i := range mirror.Endpoints {
			endpoint := &mirror.Endpoints[i]
			paths = append(paths, &endpoint.CAFile, &endpoint.ClientCertFile, &endpoint.ClientKeyFile)
		}
	}
	for _, path := range paths {
		*path = AnchorPath(dir, *path)
	}
}

// MovedTo adapts the saved settings c to the instance, whose root directory may have moved since they
// were saved.
func (c Config) MovedTo(in *instance.Instance) Config {
	former := instance.Instance{Root: c.RootDir}
	if c.ManifestDir == former.ManifestDir() {
		c.ManifestDir = in.ManifestDir()
	}
	c.RootDir = in.Root
	return c
}
