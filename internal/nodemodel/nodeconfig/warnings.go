package nodeconfig

import (
	"fmt"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kube/bytesize"
	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/envfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/localapi/auditlog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
)

// Warnings returns the settings and credentials that are valid, but probably mistakes. file is the configuration
// file, or "". A credential that cannot be read is left to the component that uses it.
func (c Config) Warnings(file string) []health.Problem {
	var warnings []health.Problem
	warn := func(field, message string, hint shellword.Remedy) {
		warnings = append(warnings, health.Problem{
			Code: health.SettingsSuspicious, Severity: health.Warning,
			File: file, Line: LineOf(file, field), Field: field, Message: message, Hint: hint,
		})
	}

	for _, field := range c.Removed {
		warn(field, "the setting is no longer needed, because it is always on", "remove it")
	}
	sizes := c.sizes()
	for _, field := range slices.Sorted(maps.Keys(sizes)) {
		if suspicion := bytesize.Suspicion(sizes[field]); suspicion != "" {
			warn(field, suspicion, `correct it, and run "holdfast restart"`)
		}
	}
	for _, field := range c.Disks.EmptyKeys() {
		warn("disks."+field, "it "+diskselector.EmptyKeyEffect, `set a value or remove the key, and run "holdfast restart"`)
	}
	// An unknown code is no error, because the node must still start when a release has removed a silenced problem.
	for i, s := range c.Silences {
		if !s.Code.IsKnown() {
			warn(fmt.Sprintf("silences[%d].code", i), fmt.Sprintf("%q is not the code of a problem", s.Code), `correct or remove the entry, and run "holdfast restart"`)
		}
	}
	for _, credential := range c.credentials() {
		if suspicion := credentialfile.Suspicion(credential.value); suspicion != "" {
			warn(credential.field, "in "+credential.place+", "+suspicion, "correct that file, or add this warning to silences if the credential works")
		}
	}

	paths := c.credentialPaths()
	for _, field := range slices.Sorted(maps.Keys(paths)) {
		if *paths[field] == redactedPath {
			warn(field, redactedMessage, redactedHint+`, and run "holdfast restart"`)
		}
	}
	if audit := c.Security.Audit; audit.On() && audit.PolicyFile != "" {
		for _, part := range auditlog.IgnoredParts(audit.PolicyFile) {
			warn("security.audit.policyFile", fmt.Sprintf("a part of %s is ignored: %v", audit.PolicyFile, part), `correct that file, and run "holdfast restart"`)
		}
	}
	return warnings
}

// sizes returns the settings that are numbers of bytes, by field.
func (c Config) sizes() map[string]string {
	quantities := map[string]*resource.Quantity{
		"manifestURL.maxBytes":        c.ManifestURL.MaxBytes,
		"manifestRepository.maxBytes": c.ManifestRepository.MaxBytes,
	}
	if disks, err := c.DiskSettings(); err == nil {
		for field, size := range disks.Sizes() {
			quantities["disks."+field] = size
		}
	}

	sizes := map[string]string{}
	for field, quantity := range quantities {
		if quantity != nil {
			sizes[field] = new(*quantity).String() // String writes to its receiver, which is shared
		}
	}
	if kubelet, err := c.Kubelet.complete(); err == nil {
		for field, size := range kubeletconfig.Sizes(kubelet) {
			sizes["kubelet."+field] = size
		}
	}
	return sizes
}

// A credential is the content of a file that a field names. Its place is the file, or a line of it.
type credential struct{ field, place, value string }

// credentials omits backups.passwordFile: whatever that file contains has encrypted the repository.
func (c Config) credentials() []credential {
	var all []credential
	add := func(field, path string, parse func([]byte) (string, error)) {
		if value, err := credentialfile.Read(path, parse); err == nil {
			all = append(all, credential{field, path, value})
		}
	}
	add("manifestRepository.tokenFile", c.ManifestRepository.TokenFile, credentialfile.Token)
	add("manifestURL.bearerTokenFile", c.ManifestURL.BearerTokenFile, credentialfile.Token)
	for i, login := range c.Images.Credentials {
		add(fmt.Sprintf("images.credentials[%d].passwordFile", i), login.PasswordFile, credentialfile.Password)
	}
	variables, _ := envfile.Read(c.Backups.EnvironmentFile) // a backup reports the error
	for _, v := range variables {
		all = append(all, credential{"backups.environmentFile", v.Place, v.Value})
	}
	return all
}
