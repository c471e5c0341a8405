package nodeconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestServers(t *testing.T) {
	dir := t.TempDir()
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "docker.json"), []byte(`{"auths": {"https://a:5000/v1/": {"auth": "YTpi"}}}`), 0o600))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "k3s.yaml"), []byte(`mirrors: {"a:1": {endpoint: ["http://b:2"]}}`), 0o600))

	for settings, want := range map[string]string{
		``:                                       "",
		`manifestURL: {url: "http://a/pods"}`:    "tcp a 80",
		`manifestURL: {url: "https://[::1]:8/"}`: "tcp ::1 8",
		`manifestURL: {url: "unix:///run/a:/pods"}`:                                               "",
		`manifestRepository: {url: "git@a:fleet.git", proxy: "socks5://b"}`:                       "tcp a 22, tcp b 1080",
		`manifestRepository: {url: "https://anna@a:3000/fleet.git"}`:                              "tcp a 3000",
		`images: {credentials: [{registry: "a:5000/team"}, {registry: b}]}`:                       "tcp a 5000, tcp b 443, tcp b 80",
		`images: {mirrors: [{registry: "a:1", endpoints: [{url: "http://b:2/v2"}]}]}`:             "tcp a 1, tcp b 2",
		`images: {proxy: {httpsProxy: "http://a:3128", noProxy: b}}`:                              "tcp a 3128",
		`images: {dockerConfigFile: DIR/docker.json}`:                                             "tcp a 5000",
		`images: {registriesFile: DIR/k3s.yaml}`:                                                  "tcp a 1, tcp b 2",
		`backups: {repository: "rest:http://anna:secret@a:8000/"}`:                                "tcp a 8000",
		`backups: {repository: "s3:a:9000/bucket"}`:                                               "tcp a 9000",
		`backups: {repository: "sftp:anna@a:/srv"}`:                                               "tcp a 22",
		`backups: {repository: "sftp://anna@a:2222//srv"}`:                                        "tcp a 2222",
		`backups: {repository: /srv/backups}`:                                                     "",
		`notifications: {urls: ["gotify://a:81/token", "ntfy://b/t"], heartbeatURL: "https://c"}`: "tcp a 81, tcp b 443, tcp b 80, tcp c 443",
		`dns: {forwardZones: {lan: ["fd00::1", "192.0.2.1:5353"]}}`:                               "tcp 192.0.2.1 5353, tcp fd00::1 53, udp 192.0.2.1 5353, udp fd00::1 53",
		`apiPort: 6443, bindAddress: [192.0.2.1]`:                                                 "tcp 192.0.2.1 6443",
	} {
		var c Config
		testkit.Must(t, yaml.UnmarshalStrict([]byte("{"+strings.ReplaceAll(settings, "DIR", dir)+"}"), &c))
		if got := describeServers(c.Servers(nil)); got != want {
			t.Errorf("%s: got %q, want %q", settings, got, want)
		}
	}

	env := []string{"https_proxy=a:3128", "NO_PROXY=b", "HOME=c"}
	if got, want := describeServers(Config{}.Servers(env)), "tcp a 3128"; got != want {
		t.Errorf("%s: got %q, want %q", env, got, want)
	}
}

func describeServers(servers []Server) string {
	var all []string
	for _, s := range servers {
		all = append(all, fmt.Sprint(s.Protocol, " ", s.Host, " ", s.Port))
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ", ")
}
