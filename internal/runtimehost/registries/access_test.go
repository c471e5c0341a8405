package registries

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distribution/reference"
	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestAttempts(t *testing.T) {
	dir := t.TempDir()
	password := put(t, dir, "password", "secret", 0o600)
	under := func(hosts ...string) (all []Credential) {
		for _, host := range hosts {
			all = append(all, Credential{host, "of " + host, password})
		}
		return all
	}
	for name, test := range map[string]struct {
		config Config
		given  bool
		want   string // USER>SERVER for each attempt
	}{
		"no credentials":           {want: ">"},
		"a pull secret":            {given: true, want: "given>https://registry-1.docker.io"},
		"filed under the registry": {config: Config{Credentials: under("docker.io")}, given: true, want: "given>https://registry-1.docker.io"},
		"forwarded on request":     {config: Config{ForwardCredentials: true}, given: true, want: "given>"},
		"forwarded only to a mirror without its own": {
			config: Config{Credentials: under("a.example"), ForwardCredentials: true}, given: true,
			want: "of a.example>https://a.example, given>https://b.example:5000, given>https://registry-1.docker.io",
		},
		"filed under a mirror": {config: Config{Credentials: under("b.example:5000")}, want: "of b.example:5000>https://b.example:5000"},
		"for another path":     {config: Config{Credentials: under("a.example/other")}, want: ">"},
		"each has its own": {
			config: Config{Credentials: under("docker.io", "*.example/library", "b.example:5000")}, given: true,
			want: "of *.example/library>https://a.example, of b.example:5000>https://b.example:5000, given>https://registry-1.docker.io",
		},
		"no fallback": {config: Config{DisableFallback: true}, given: true, want: ">"},
		"an identity token": {
			config: Config{DockerConfigFile: put(t, dir, "docker", `{"auths":{"https://a.example/v1/":{"auth":"dXNlcjo=","identitytoken":"token"}}}`, 0o600)},
			want:   "token>https://a.example",
		},
		"the registries file is not forwarded": {
			config: Config{RegistriesFile: put(t, dir, "k3s", "configs: {docker.io: {auth: {username: 007, password: x}}}", 0o600)},
			want:   "007>https://registry-1.docker.io",
		},
	} {
		test.config.Mirrors = []Mirror{{"docker.io", []Endpoint{{URL: "https://a.example"}, {URL: "https://b.example:5000"}}}}
		a, err := test.config.Access()
		if err != nil {
			t.Fatal(err)
		}
		var given *runtimeapi.AuthConfig
		if test.given {
			given = &runtimeapi.AuthConfig{Username: "given"}
		}
		var got []string
		for _, auth := range a.attempts("docker.io", "library/app", given) {
			got = append(got, auth.GetUsername()+auth.GetIdentityToken()+">"+auth.GetServerAddress())
		}
		if got := strings.Join(got, ", "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// Credentials that name no server reach every mirror, but also the host to which a registry redirects.
func TestMirrorInTheOwnersHostsFile(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "mirrored.example"), 0o755); err != nil {
		t.Fatal(err)
	}
	put(t, dir, "mirrored.example/hosts.toml", `[host."http://cache.example"]`, 0o644)

	for _, test := range []struct {
		registry   string
		forward    bool
		wantServer string
	}{
		{"mirrored.example", false, "https://mirrored.example"},
		{"mirrored.example", true, ""},
		{"plain.example", false, ""},
	} {
		a := Access{cfg: Config{ForwardCredentials: test.forward}}.forRegistry(dir, test.registry)
		got := a.attempts(test.registry, "app", &runtimeapi.AuthConfig{Username: "given"})
		if len(got) != 1 || got[0].GetUsername() != "given" || got[0].GetServerAddress() != test.wantServer {
			t.Errorf("%+v: got the attempts %v", test, got)
		}
	}
}

const sampleRegistries = `mirrors:
  docker.io:
    endpoint:
      - "https://harbor.example"
      - localhost:5000
    rewrite:
      "^(.*)": "hub/$1"
  "*":
    endpoint: [cache.example/api]
  registry.k8s.io:
configs:
  harbor.example:
    auth: {username: ann, password: 0123}
    tls: {insecure_skip_verify: true}
`

func TestRegistriesFile(t *testing.T) {
	read := func(text string, mode os.FileMode) (Access, error) {
		return Config{RegistriesFile: put(t, t.TempDir(), "registries.yaml", text, mode)}.Access()
	}
	cache := Endpoint{URL: "https://cache.example/api", OverridePath: true}
	want := []Mirror{
		{"*", []Endpoint{cache}},
		{"docker.io", []Endpoint{
			{URL: "https://harbor.example/v2/hub", OverridePath: true, InsecureSkipVerify: true},
			{URL: "http://localhost:5000/v2/hub", OverridePath: true},
		}},
		{"harbor.example", []Endpoint{cache, {URL: "https://harbor.example", InsecureSkipVerify: true}}},
	}
	for _, text := range []string{sampleRegistries, "\uFEFF---\r\n" + strings.ReplaceAll(sampleRegistries, "\n", "\r\n") + "---\r\n"} {
		a, err := read(text, 0o600)
		if diff := cmp.Diff(a.mirrors, want); err != nil || diff != "" || a.logins["harbor.example"].password != "0123" {
			t.Errorf("%v, %v; mirrors (-got +want):\n%s", err, a.logins, diff)
		}
	}
	if _, err := read(sampleRegistries, 0o644); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("a readable password: %v", err)
	}
	for text, want := range map[string]string{
		"mirrors:\n  a:\n    endpoints: [b]":                      "line 3: field endpoints not found",
		"mirrors:\n\ta: {}":                                       "not with a tab",
		"mirrors: {a: {endpoint: [b], rewrite: {^x/(.*): y/$1}}}": `mirrors["a"]: rewrite: only one rule`,
		"mirrors: {a: {endpoint: ['ftp://b']}}":                   `mirrors["a"]: endpoint[0]: url:`,
		"configs: {'a/b': {}}":                                    "not a host[:port]",
		"configs: {a: {auth: hunter2}}":                           "line 1",
		"configs: {a: {auth: {username: ann}}}":                   "both username and password",
		"configs: {a: {tls: {ca_file: /none}}}":                   `configs["a"]: tls.ca_file: open /none`,
		"mirrors: {}\n---\nconfigs: {}":                           "several YAML documents",
	} {
		if _, err := read(text, 0o600); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestRegistriesFileForms(t *testing.T) {
	const text = `
mirrors:
  https://a.example/: {endpoint: ["https://m.example", "m.example/", "https://m.example/v2", "https://m.example/v2/x"]}
  docker.io: {endpoint: [m.example]}
  registry-1.docker.io: {endpoint: [other.example]}
configs:
  https://b.example: {auth: {username: url, password: x}}
  b.example: {auth: {username: host, password: x}}
  http://c.example:5000/v2: {auth: {username: url, password: x}}
auths:
  https://index.docker.io/v1/: {auth: YXV0aHM6eA==}
  b.example: {username: auths, password: x}
`
	twice := Mirror{"own.example", []Endpoint{{URL: "https://m.example"}, {URL: "https://m.example"}}}
	a, err := Config{Mirrors: []Mirror{twice}, RegistriesFile: put(t, t.TempDir(), "registries.yaml", text, 0o600)}.Access()
	if err != nil {
		t.Fatal(err)
	}
	want := []Mirror{
		{"own.example", []Endpoint{{URL: "https://m.example"}}},
		{"a.example", []Endpoint{{URL: "https://m.example"}, {URL: "https://m.example/v2/x", OverridePath: true}}},
		{"docker.io", []Endpoint{{URL: "https://m.example"}}},
		{hubServer, []Endpoint{{URL: "https://other.example"}}},
	}
	if diff := cmp.Diff(a.mirrors, want); diff != "" {
		t.Errorf("mirrors (-got +want):\n%s", diff)
	}
	for server, user := range map[string]string{"b.example": "host", "c.example:5000": "url", hubServer: "auths"} {
		if got := a.logins[server].username; got != user {
			t.Errorf("%s: got the user %q, want %q", server, got, user)
		}
	}

	readable := put(t, t.TempDir(), "registries.yaml", "auths: {a: {username: ann, password: x}}", 0o644)
	if _, err := (Config{RegistriesFile: readable}).Access(); err == nil || !strings.Contains(err.Error(), "chmod 600") {
		t.Errorf("a readable password: %v", err)
	}
}

func FuzzRegistriesFile(f *testing.F) {
	f.Add([]byte(sampleRegistries))
	f.Fuzz(func(t *testing.T, data []byte) {
		var a Access
		file, err := parseRegistriesFile(data)
		if err != nil || bytes.Contains(data, []byte("_file")) || a.add(file) != nil { // read no other file
			return
		}
		for _, m := range a.mirrors {
			if err := m.check("mirror"); err != nil {
				t.Error(err)
			}
			a.attempts(m.Registry, "app", nil)
		}
	})
}

func FuzzParseFailure(f *testing.F) {
	image, err := reference.ParseDockerRef("app")
	if err != nil {
		f.Fatal(err)
	}
	const line = `level=info msg="trying next host" error="failed to do request: Head \"https://a/v2\": dial tcp 10.0.0.1:443: i/o timeout" host=a url="https://a/v2/library/app/manifests/latest?ns=docker.io"`
	if host, cause := parseFailure(line, image); host != "a" || cause != "i/o timeout" {
		f.Errorf("got %q, %q", host, cause)
	}
	f.Add(line)
	f.Fuzz(func(_ *testing.T, line string) { parseFailure(line, image) })
}
