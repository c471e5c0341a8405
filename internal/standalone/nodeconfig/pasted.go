package nodeconfig

import (
	"fmt"
	"os"
	"regexp"
)

// redactedPath replaces a credential that was written in place of the path of its file.
const redactedPath = "/[redacted]"

// pastedCredential matches an age key, a PEM key, a token of GitHub, GitLab or Docker Hub, and a JWT.
var pastedCredential = regexp.MustCompile(`AGE-SECRET-KEY-|PRIVATE KEY-----|\b(gh[opsu]_|github_pat_|glpat-|gldt-|dckr_pat_|eyJ)[\w.-]{20}`)

// redactPastedCredentials replaces each path that is a credential, because the error of a missing file quotes
// its path in events, logs and notifications. The file remains missing, so a node that runs with the mistake
// still starts. [Config.Warnings] names the field.
func (c *Config) redactPastedCredentials() {
	for _, path := range c.credentialPaths() {
		if !pastedCredential.MatchString(*path) {
			continue
		}
		if _, err := os.Lstat(*path); err != nil {
			*path = redactedPath
		}
	}
}

// credentialPaths returns the paths of keys, tokens and passwords, by field. It omits the encryption key,
// whose file the node creates, and the backups' files, whose validation rejects a credential without quoting it.
func (c *Config) credentialPaths() map[string]*string {
	paths := map[string]*string{
		"security.sopsAgeKeyFile":       &c.Security.SOPSAgeKeyFile,
		"manifestRepository.tokenFile":  &c.ManifestRepository.TokenFile,
		"manifestRepository.sshKeyFile": &c.ManifestRepository.SSHKeyFile,
		"manifestURL.bearerTokenFile":   &c.ManifestURL.BearerTokenFile,
		"manifestURL.keyFile":           &c.ManifestURL.KeyFile,
		"kubelet.tlsPrivateKeyFile":     &c.Kubelet.TLSPrivateKeyFile,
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
