package nodeconfig

import (
	"cmp"
	"errors"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/localapi/auditlog"
)

// Hardened is the profile that turns on every setting of Security.
const Hardened = "hardened"

// Security contains the optional restrictions of a node. A field that is set overrides the profile.
type Security struct {
	// Profile is Hardened, or empty.
	Profile string `json:"profile,omitempty"`

	// EncryptSecrets encrypts Secrets in the store and the saved manifests, and snapshots and backups
	// as a whole. Default: as at the last start, initially false. False decrypts the node's Secrets.
	EncryptSecrets *bool `json:"encryptSecrets,omitempty"`
	// EncryptionKeyFile is the key file, which is created when encryption is turned on. Default: that
	// of the last start, initially <rootDir>/encryption.key.
	EncryptionKeyFile string `json:"encryptionKeyFile,omitempty"`
	// SOPSAgeKeyFile contains the age keys that decrypt the Secrets that SOPS has encrypted. It requires
	// EncryptSecrets, and is read whenever it is needed. Default: none.
	SOPSAgeKeyFile string `json:"sopsAgeKeyFile,omitempty"`
	// SOPSRequireMAC is whether a file that was edited after its encryption is rejected; otherwise the node
	// warns. Default true.
	SOPSRequireMAC *bool `json:"sopsRequireMAC,omitempty"`

	// Audit configures the audit log.
	Audit Audit `json:"audit,omitzero"`

	// PodSecurity is the Pod Security level of namespaces that have no label for it, except
	// kube-system: privileged (the default), baseline or restricted. Existing pods are unaffected.
	PodSecurity string `json:"podSecurity,omitempty"`

	// DenyServiceExternalIPs rejects new externalIPs in Services. Default false.
	DenyServiceExternalIPs *bool `json:"denyServiceExternalIPs,omitempty"`

	// TLSMinVersion and TLSCipherSuites apply to the API and the kubelet, with upstream's names.
	// Default: VersionTLS12, and Go's suites.
	TLSMinVersion   string   `json:"tlsMinVersion,omitempty"`
	TLSCipherSuites []string `json:"tlsCipherSuites,omitempty"`
}

// Audit configures the audit log.
type Audit struct {
	// Enabled turns the log on. Default: true if another field is set.
	Enabled *bool `json:"enabled,omitempty"`
	// Path is the log file. Default <rootDir>/logs/audit.log.
	Path string `json:"path,omitempty"`
	// PolicyFile contains a Policy of audit.k8s.io/v1. Default: a built-in policy.
	PolicyFile string `json:"policyFile,omitempty"`
	// MaxSize is the size at which the file is rotated. Default 10Mi, at least 1Mi.
	MaxSize *resource.Quantity `json:"maxSize,omitempty"`
	// MaxBackups is the number of rotated files that are retained. 0 means the default, 10.
	MaxBackups int `json:"maxBackups,omitempty"`
	// MaxAgeDays is the age at which a rotated file is removed. Default 0: no limit.
	MaxAgeDays int `json:"maxAgeDays,omitempty"`
}

const (
	mebibyte            = 1 << 20
	defaultAuditSize    = 10 // MiB
	defaultAuditBackups = 10

	// The values of the hardened profile. The audit log's limits come from the CIS benchmark.
	hardenedAuditSize = 100 * mebibyte
	hardenedAuditDays = 30
	hardenedPodPids   = 4096
)

var podSecurityLevels = []string{"privileged", "baseline", "restricted"}

// hardenedCipherSuites have forward secrecy and authenticated encryption.
var hardenedCipherSuites = []string{
	"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
	"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
	"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
	"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
	"TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
	"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
}

// On reports whether the audit log is written.
func (a Audit) On() bool {
	if a.Enabled != nil {
		return *a.Enabled
	}
	return a != Audit{}
}

// Log returns the configuration of the audit log, without Report.
func (a Audit) Log(rootDir string) auditlog.Config {
	cfg := auditlog.Config{
		Path:       cmp.Or(a.Path, filepath.Join(rootDir, "logs", "audit.log")),
		MaxSize:    defaultAuditSize,
		MaxBackups: cmp.Or(a.MaxBackups, defaultAuditBackups),
		MaxAge:     a.MaxAgeDays,
	}
	if a.MaxSize != nil {
		cfg.MaxSize = int(a.MaxSize.Value() / mebibyte)
	}
	return cfg
}

// TLS returns the TLS settings of the API and the kubelet.
func (s Security) TLS() kubeletconfig.TLSSettings {
	return kubeletconfig.TLSSettings{MinVersion: s.TLSMinVersion, CipherSuites: s.TLSCipherSuites}
}

// completeSecurity applies the profile and makes the section's paths absolute.
func (c *Config) completeSecurity() error {
	s := &c.Security
	for _, path := range []*string{&s.EncryptionKeyFile, &s.SOPSAgeKeyFile, &s.Audit.Path, &s.Audit.PolicyFile} {
		if *path == "" {
			continue
		}
		absolute, err := filepath.Abs(*path)
		if err != nil {
			return fielderror.Errorf("security", "%w", err)
		}
		*path = absolute
	}

	if s.EncryptionKeyFile != "" {
		s.EncryptSecrets = cmp.Or(s.EncryptSecrets, new(true))
	}
	if s.Profile == Hardened {
		c.harden()
	}
	return nil
}

// harden sets the fields of the hardened profile that are not set.
func (c *Config) harden() {
	s := &c.Security
	s.EncryptSecrets = cmp.Or(s.EncryptSecrets, new(true))
	s.Audit.MaxSize = cmp.Or(s.Audit.MaxSize, resource.NewQuantity(hardenedAuditSize, resource.BinarySI))
	s.Audit.MaxAgeDays = cmp.Or(s.Audit.MaxAgeDays, hardenedAuditDays)
	s.PodSecurity = cmp.Or(s.PodSecurity, "restricted")
	s.DenyServiceExternalIPs = cmp.Or(s.DenyServiceExternalIPs, new(true))
	if s.TLSCipherSuites == nil && s.TLSMinVersion != "VersionTLS13" {
		s.TLSCipherSuites = hardenedCipherSuites
	}
	c.Kubelet.PodPidsLimit = cmp.Or(c.Kubelet.PodPidsLimit, new(int64(hardenedPodPids)))
}

// checkSecurity returns all errors of the section security, and of serviceAccountIssuer.
func (c Config) checkSecurity() error {
	s := c.Security
	errs := []error{s.Audit.check(), c.checkKeyFile(), c.checkAgeKeyFile(), checkCipherSuites(s), checkIssuer(c.ServiceAccountIssuer)}
	if s.Profile != "" && s.Profile != Hardened {
		errs = append(errs, fielderror.Clausef("security.profile", "%q is unknown: the only profile is %s", s.Profile, Hardened))
	}
	if s.PodSecurity != "" && !slices.Contains(podSecurityLevels, s.PodSecurity) {
		errs = append(errs, fielderror.Clausef("security.podSecurity", "%q is unknown: use one of %s", s.PodSecurity, strings.Join(podSecurityLevels, ", ")))
	}
	return errors.Join(errs...)
}

// checkKeyFile rejects a key file that would be copied into the backups that it encrypts, or removed
// with the node's state.
func (c Config) checkKeyFile() error {
	file := c.Security.EncryptionKeyFile
	if file == redactedPath { // The node would create this file.
		return fielderror.Errorf("security.encryptionKeyFile", "%s; %s", redactedMessage, redactedHint)
	}
	isBelowRoot := fspath.Below(file, c.RootDir) && filepath.Dir(file) != c.RootDir
	if fspath.Below(file, c.ManifestDir) || isBelowRoot {
		return fielderror.Clausef("security.encryptionKeyFile", "%s is in a directory that the node manages: put it on another medium, or directly in %s", file, c.RootDir)
	}
	return nil
}

// checkAgeKeyFile rejects settings with which decrypted Secrets, or their key, would be stored as plaintext.
func (c Config) checkAgeKeyFile() error {
	s := c.Security
	encrypts := s.EncryptSecrets != nil && *s.EncryptSecrets
	switch {
	case s.SOPSAgeKeyFile == "":
		return nil
	case !encrypts:
		return fielderror.Clausef("security.sopsAgeKeyFile", "requires security.encryptSecrets: true, or the node would store the decrypted Secrets as plaintext")
	case fspath.Below(s.SOPSAgeKeyFile, c.ManifestDir):
		return fielderror.Clausef("security.sopsAgeKeyFile", "%s is in the manifest directory, beside the files that it protects: move it, for example to /etc/holdfast", s.SOPSAgeKeyFile)
	default:
		return nil
	}
}

func checkCipherSuites(s Security) error {
	config, _, err := kubeletconfig.ParseTLS(s.TLS())
	if err != nil {
		return fielderror.Errorf("security", "%w", err)
	}
	// HTTP/2 requires this suite, and the node's own certificates are ECDSA.
	required := hardenedCipherSuites[0]
	if len(config.CipherSuites) > 0 && !slices.Contains(s.TLSCipherSuites, required) {
		return fielderror.Errorf("security.tlsCipherSuites", "add %s, which HTTP/2 requires, or remove the list and set tlsMinVersion: VersionTLS13", required)
	}
	return nil
}

func checkIssuer(issuer string) error {
	if issuer != "" && !isIssuerURL(issuer) {
		return fielderror.Clausef("serviceAccountIssuer", "%q: want an https URL without a query, such as https://oidc.example.com/node1", issuer)
	}
	return nil
}

// isIssuerURL reports whether text is an HTTPS URL with a host, and without a query, fragment or space.
func isIssuerURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || strings.ContainsAny(text, "?# ") {
		return false
	}
	return u.Scheme == "https" && u.Host != ""
}

func (a Audit) check() error {
	var errs []error
	if a.MaxSize != nil && a.MaxSize.Value() < mebibyte {
		errs = append(errs, fielderror.Errorf("security.audit.maxSize", "%s bytes is too small: want at least 1Mi", a.MaxSize))
	}
	if a.MaxBackups < 0 || a.MaxAgeDays < 0 {
		errs = append(errs, fielderror.Errorf("security.audit", "maxBackups and maxAgeDays must not be negative"))
	}
	if a.On() && a.PolicyFile != "" {
		if _, err := auditlog.LoadPolicy(a.PolicyFile); err != nil {
			errs = append(errs, fielderror.Errorf("security.audit.policyFile", "%w", err))
		}
	}
	return errors.Join(errs...)
}
