package nodeconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func completeSettings(t *testing.T, settings string) (Config, error) {
	t.Helper()
	cfg, err := parse([]byte("apiVersion: " + APIVersion + "\nkind: " + Kind + "\n" + settings))
	if err != nil {
		t.Fatal(err)
	}
	return cfg.Complete()
}

func TestEmptyKeyOfADeviceSelector(t *testing.T) {
	for selector, want := range map[string][]string{
		"{minSize: 1Gi, paths: [/dev/sdb]}":           nil,
		"{minSize: , paths: [/dev/sdb]}":              {"minSize"},
		"{models: [], rotational: false, maxSize: ~}": {"maxSize", "models"},
	} {
		cfg, err := completeSettings(t, "disks: {storageClassMap: {dir: {hostDir: /mnt/a}, ssd: {deviceSelector: "+selector+"}}}")
		testkit.Must(t, err)
		disks, err := cfg.DiskSettings()
		testkit.Must(t, err)
		if got := disks.StorageClassMap["ssd"].DeviceSelector.EmptyKeys; !slices.Equal(got, want) {
			t.Errorf("%s: got the empty keys %q, want %q", selector, got, want)
		}

		var warned []string
		for _, w := range cfg.Warnings("") {
			warned = append(warned, strings.TrimPrefix(w.Field, "disks.storageClassMap.ssd.deviceSelector."))
		}
		if !slices.Equal(warned, want) {
			t.Errorf("%s: got warnings of %q, want %q", selector, warned, want)
		}
	}
}

func TestCredentialInPlaceOfPath(t *testing.T) {
	secret := strings.Repeat(testkit.Marker, 5)
	for field, settings := range map[string]string{
		"security.sopsAgeKeyFile":            "security: {encryptSecrets: true, sopsAgeKeyFile: %q}",
		"manifestRepository.tokenFile":       "manifestRepository: {url: 'https://a.test/r', tokenFile: %q}",
		"manifestRepository.sshKeyFile":      "manifestRepository: {url: 'git@a.test:r', knownHostsFile: /k, sshKeyFile: %q}",
		"manifestURL.bearerTokenFile":        "manifestURL: {url: 'https://a.test/', bearerTokenFile: %q}",
		"images.dockerConfigFile":            "images: {dockerConfigFile: %q}",
		"images.credentials[0].passwordFile": "images: {credentials: [{registry: a.test, username: ann, passwordFile: %q}]}",
	} {
		for _, prefix := range []string{"AGE-SECRET-KEY-1", "-----BEGIN OPENSSH PRIVATE KEY-----\n", "ghp_", "", "my pass", "a/B+", "/Zq/", "//", strings.Repeat("x", 300)} {
			cfg, err := completeSettings(t, fmt.Sprintf(settings, prefix+secret))
			warnings := cfg.Warnings("")
			if err != nil || len(warnings) != 1 || warnings[0].Field != field {
				t.Errorf("%s: %q: got %v and the warnings %v", field, prefix, err, warnings)
			}
			if strings.Contains(fmt.Sprintf("%#v %v", cfg, warnings), testkit.Marker) {
				t.Errorf("%s: %q: the settings retain the credential", field, prefix)
			}
		}
	}
}

func TestCredentialInPlaceOfRequiredPath(t *testing.T) {
	for field, settings := range map[string]string{
		"backups.passwordFile":             "backups: {repository: /mnt/backups, passwordFile: %q}",
		"manifestURL.certFile and keyFile": "manifestURL: {url: 'https://a.test/', certFile: /dev/null, keyFile: %q}",
	} {
		for _, secret := range []string{testkit.Marker, "/" + testkit.Marker} {
			cfg, err := completeSettings(t, fmt.Sprintf(settings, secret))
			if got := fmt.Sprint(err, cfg.Warnings("")); !strings.Contains(got, field) || strings.Contains(got, testkit.Marker) {
				t.Errorf("%s: %q: got %s", field, secret, got)
			}
		}
	}
}

func TestPathsAreNotRedacted(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "present"), 0o700); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"present":                     dir + "/present",
		"present/later":               dir + "/present/later",
		"./later":                     dir + "/later",
		"later.key":                   dir + "/later.key",
		"/unmounted/token":            "/unmounted/token",
		"secrets":                     dir + "/secrets",
		strings.Repeat("K", 43) + "=": redactedPath,
	} {
		cfg := Config{Security: Security{EncryptionKeyFile: path}}
		cfg.Anchor(dir)
		cfg, err := cfg.Complete()
		if got := cfg.Security.EncryptionKeyFile; got != want || (err != nil) != (want == redactedPath) {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

func TestIgnoredPartsOfAuditPolicy(t *testing.T) {
	file := filepath.Join(t.TempDir(), "policy.yaml")
	for rules, want := range map[string]string{
		"rules: [{level: None, users: [ann]}]":                   "",
		"rules: [{level: None, Users: [ann]}]":                   "line 3: rules[0].Users",
		"rules: [{level: None}]\n---\nrules: [{level: Request}]": "line 5: a second document",
	} {
		if err := os.WriteFile(file, []byte("apiVersion: audit.k8s.io/v1\nkind: Policy\n"+rules), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg, err := completeSettings(t, fmt.Sprintf("security: {audit: {enabled: true, policyFile: %q}}", file))
		warnings := cfg.Warnings("")
		if err != nil || (len(warnings) == 0) != (want == "") || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("%q: got %v and the warnings %v, want %q", rules, err, warnings, want)
		}
	}
}

func TestInvalidAddressesAreNotQuoted(t *testing.T) {
	for _, settings := range []string{
		"images: {credentials: [{registry: 'https://ann:%s@a.test', username: ann, passwordFile: /etc/p}]}",
		"images: {mirrors: [{registry: 'ann:%s@a.test', endpoints: [{url: 'https://b.test'}]}]}",
		"images: {mirrors: [{registry: a.test, endpoints: [{url: 'ann:%s@b.test', overridePath: true}]}]}",
		"images: {mirrors: [{registry: a.test, endpoints: [{url: 'https://ann:%s/@b.test'}]}]}",
		"images: {mirrors: [{registry: a.test, endpoints: [{url: 'https://b.test?token=%s'}]}]}",
		"images: {proxy: {httpsProxy: 'ann:%s@proxy:3128'}}",
		"manifestURL: {url: 'https://a.test/', headers: {Authorization:Bearer %s}}",
	} {
		if _, err := completeSettings(t, fmt.Sprintf(settings, testkit.Marker)); err == nil || strings.Contains(err.Error(), testkit.Marker) {
			t.Errorf("%s: got %v", settings, err)
		}
	}
}
