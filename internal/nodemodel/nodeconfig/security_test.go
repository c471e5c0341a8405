package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func completeFile(t *testing.T, lines string) (Config, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "node.yaml")
	header := "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nrootDir: /srv/holdfast-test\nnodeName: n1\n"
	if err := os.WriteFile(file, []byte(header+lines), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := Load(file)
	if err != nil {
		return cfg, err
	}
	return cfg.Complete()
}

func TestHardenedProfile(t *testing.T) {
	cfg, err := completeFile(t, "security: {profile: hardened}")
	if err != nil {
		t.Fatal(err)
	}
	s, k := cfg.Security, cfg.Kubelet
	if !*s.EncryptSecrets || !s.Audit.On() || s.PodSecurity != "restricted" || !*s.DenyServiceExternalIPs || len(s.TLSCipherSuites) == 0 || *k.PodPidsLimit <= 0 {
		t.Errorf("got %+v and %+v", s, k)
	}

	cfg, err = completeFile(t, `kubelet: {seccompDefault: false, podPidsLimit: -1}
security: {profile: hardened, encryptSecrets: false, audit: {enabled: false}, podSecurity: baseline, denyServiceExternalIPs: false, tlsMinVersion: VersionTLS13}`)
	if err != nil {
		t.Fatal(err)
	}
	s, k = cfg.Security, cfg.Kubelet
	if *s.EncryptSecrets || s.Audit.On() || s.PodSecurity != "baseline" || *s.DenyServiceExternalIPs || len(s.TLSCipherSuites) > 0 || *k.SeccompDefault || *k.PodPidsLimit > 0 {
		t.Errorf("the profile overrides a field: got %+v and %+v", s, k)
	}
}

func TestSecurityIsOffByDefault(t *testing.T) {
	cfg, err := completeFile(t, "")
	if s := cfg.Security; err != nil || s.EncryptSecrets != nil || s.Audit.On() || s.PodSecurity != "" || s.TLSCipherSuites != nil {
		t.Errorf("got %+v, %v", s, err)
	}
}

func TestInvalidSecurity(t *testing.T) {
	for lines, want := range map[string]string{
		"security: {profile: cis}":                                                        "the only profile is hardened",
		"security: {encryptSecret: true}":                                                 `did you mean "encryptSecrets"`,
		"security: {podSecurity: strict}":                                                 "privileged, baseline, restricted",
		"security: {encryptionKeyFile: /srv/holdfast-test/pki/key}":                       "a directory that the node manages",
		"security: {audit: {maxSize: 100}}":                                               "at least 1Mi",
		"security: {audit: {maxBackups: -1}}":                                             "must not be negative",
		"security: {audit: {policyFile: /srv/holdfast-test/missing.yaml}}":                "security.audit.policyFile",
		"security: {tlsMinVersion: '1.3'}":                                                "VersionTLS13",
		"security: {tlsCipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}":            "add TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
		"serviceAccountIssuer: oidc.example.com":                                          "want an https URL",
		"dns: {rewrites: {a.test: web}}":                                                  "want NAME.NAMESPACE",
		"dns: {hosts: {a.test: 192.0.2.1}}\ncontainerRuntimeEndpoint: unix:///run/x.sock": "external runtime",
	} {
		if _, err := completeFile(t, lines); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", lines, err, want)
		}
	}
}
