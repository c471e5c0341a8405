package nodeconfig

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
)

// redactedPath replaces a value that may be a credential in place of the path of its file.
const redactedPath = "/[redacted]"

// minKeyLength is the length of an encryption key in base64, without padding.
const minKeyLength = 43

// The description of a field that has redactedPath, and its remedy.
const (
	redactedMessage = "names no file, and is not shown because it may be the credential itself"
	redactedHint    = "write the absolute path of a file, such as /etc/holdfast/NAME"
)

// redactPastedCredentials replaces each value that is not evidently a path, because the error of a missing
// file quotes its path in events, logs and notifications. The file remains missing, so a node that runs with the
// mistake still starts. [Config.Warnings] names the field. Relative paths must not be resolved yet, and start at dir.
func (c *Config) redactPastedCredentials(dir string) {
	// Copies of c share these slices.
	c.Images.Credentials = slices.Clone(c.Images.Credentials)
	c.Images.Mirrors = slices.Clone(c.Images.Mirrors)
	for i, mirror := range c.Images.Mirrors {
		c.Images.Mirrors[i].Endpoints = slices.Clone(mirror.Endpoints)
	}

	for _, path := range c.credentialPaths() {
		if *path != "" && !credentialfile.IsPath(dir, *path) {
			*path = redactedPath
		}
	}
}

// credentialPaths returns the paths of keys, tokens and passwords, by field.
func (c *Config) credentialPaths() map[string]*string {
	paths := map[string]*string{
		"security.sopsAgeKeyFile":       &c.Security.SOPSAgeKeyFile,
		"manifestRepository.tokenFile":  &c.ManifestRepository.TokenFile,
		"manifestRepository.sshKeyFile": &c.ManifestRepository.SSHKeyFile,
		"manifestURL.bearerTokenFile":   &c.ManifestURL.BearerTokenFile,
		"manifestURL.keyFile":           &c.ManifestURL.KeyFile,
		"kubelet.tlsPrivateKeyFile":     &c.Kubelet.TLSPrivateKeyFile,
		"images.dockerConfigFile":       &c.Images.DockerConfigFile,
		"images.registriesFile":         &c.Images.RegistriesFile,
	}
	// The node creates this file, so any name is valid that is too short to be a key.
	if len(c.Security.EncryptionKeyFile) >= minKeyLength || c.Security.EncryptionKeyFile == redactedPath {
		paths["security.encryptionKeyFile"] = &c.Security.EncryptionKeyFile
	}
	if filepath.IsAbs(c.Backups.PasswordFile) { // Validation rejects any other value without quoting it.
		paths["backups.passwordFile"] = &c.Backups.PasswordFile
	}
	for i := range c.Images.Credentials {
		paths[fmt.Sprintf("images.credentials[%d].passwordFile", i)] = &c.Images.Credentials[i].PasswordFile
	}
	for i, mirror := range c.Images.Mirrors {
		for j := range mirror.Endpoints {
			paths[fmt.Sprintf("images.mirrors[%d].endpoints[%d].clientKeyFile", i, j)] = &mirror.Endpoints[j].ClientKeyFile
		}
	}
	return paths
}
