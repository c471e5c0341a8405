package gitconfig

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestValidate(t *testing.T) {
	const https = "https://git.example.com/fleet.git"
	for _, test := range []struct {
		settings Settings
		want     string // "" if it is valid
	}{
		{Settings{}, ""},
		{Settings{URL: https, Ref: "release/1.2", Paths: []string{".", "nodes/{node}/"}}, ""},
		{Settings{URL: "http://127.0.0.1:3000/fleet"}, ""},
		{Settings{URL: "http://[::1]/fleet"}, ""},
		{Settings{URL: "git@example.com:ops/fleet.git", SSHKeyFile: "id", KnownHostsFile: "hosts"}, ""},
		{Settings{URL: "https://deploy@example.com/fleet", TokenFile: "token"}, ""},

		{Settings{Ref: "main"}, "url: required"},
		{Settings{URL: "http://git.example.com/fleet"}, "only on loopback"},
		{Settings{URL: "http://localhost.example.com/fleet"}, "only on loopback"},
		{Settings{URL: "git://example.com/fleet"}, "want https://"},
		{Settings{URL: "/srv/fleet.git"}, "want https://"},
		{Settings{URL: "https://u:s3cr3t@example.com/fleet"}, "contains a password"},
		{Settings{URL: "https://u:s3cr3t%@example.com/fleet"}, "want https://"},
		{Settings{URL: "https://s3cr3t@example.com/fleet"}, "a token belongs in that file"},
		{Settings{URL: https + "?token=s3cr3t"}, "remove the part from ?"},
		{Settings{URL: "ssh://example.com/fleet", SSHKeyFile: "id"}, "knownHostsFile: required"},
		{Settings{URL: https, SSHKeyFile: "id"}, "sshKeyFile: not used with https"},
		{Settings{URL: https, Ref: "main~1"}, "ref:"},
		{Settings{URL: https, Paths: []string{"a/../.."}}, "not in the repository"},
		{Settings{URL: https, Paths: []string{"/etc"}}, "not in the repository"},
		{Settings{URL: https, Paths: []string{""}}, "not in the repository"},
		{Settings{URL: https, Paths: []string{"nodes/{host}"}}, "the only placeholder"},
		{Settings{URL: https, Proxy: "u:s3cr3t@proxy:3128"}, "proxy: want"},
	} {
		got := ""
		if err := test.settings.Validate(); err != nil {
			got = err.Error()
		}
		if (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%+v: got error %q, want %q", test.settings, got, test.want)
		}
		if shown := got + test.settings.Address(); strings.Contains(shown, "s3cr3t") {
			t.Errorf("%+v: %q shows credentials", test.settings, shown)
		}
	}
}

func TestParseURL(t *testing.T) {
	for text, want := range map[string]Endpoint{
		"git@example.com:ops/fleet.git":     {"ssh", "git", "example.com", "ops/fleet.git"},
		"ssh://ann@example.com:2222/~/repo": {"ssh", "ann", "example.com:2222", "~/repo"},
		"https://example.com/My%20Project":  {"https", "", "example.com", "/My Project"},
	} {
		got, err := ParseURL(text)
		if diff := cmp.Diff(got, want); err != nil || diff != "" {
			t.Errorf("%s: error %v (-got +want):\n%s", text, err, diff)
		}
	}
}
