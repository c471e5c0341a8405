package credentialprovider

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// binaries creates a directory of executables with the given names.
func binaries(t *testing.T, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		testkit.WriteFile(t, filepath.Join(dir, name), "#!/bin/false\n")
		if err := os.Chmod(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

const head = "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n"

// providerYAML returns a valid provider.
func providerYAML(name string) string {
	return "- name: " + name + "\n  apiVersion: credentialprovider.kubelet.k8s.io/v1\n  matchImages: ['*.example', 'reg.example:5000/team']\n  defaultCacheDuration: 10m\n"
}

func TestLoad(t *testing.T) {
	dir, bin := t.TempDir(), binaries(t, "one", "two", "three")
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), head+providerYAML("two"))
	testkit.WriteFile(t, filepath.Join(dir, "a.yml"), head+providerYAML("one")+`  args: [--fast]
  env: [{name: REGION, value: north}]
  tokenAttributes: {serviceAccountTokenAudience: reg, cacheType: Token, requireServiceAccount: true, requiredServiceAccountAnnotationKeys: [a.example/b]}
`)
	testkit.WriteFile(t, filepath.Join(dir, "c.json"), `{"apiVersion":"kubelet.config.k8s.io/v1beta1","kind":"CredentialProviderConfig","providers":[{"name":"three","apiVersion":"credentialprovider.kubelet.k8s.io/v1beta1","matchImages":["a"],"defaultCacheDuration":"0s"}]}`)
	testkit.WriteFile(t, filepath.Join(dir, "README"), "not read")
	got, err := LoadConfig(dir, bin)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, p := range got.Providers {
		names = append(names, p.Name)
	}
	if diff := cmp.Diff(names, []string{"one", "two", "three"}); diff != "" {
		t.Errorf("got -, want +:\n%s", diff)
	}
	if one := got.Providers[0]; one.Args[0] != "--fast" || one.Env[0].Value != "north" || !*one.TokenAttributes.RequireServiceAccount {
		t.Errorf("got %+v", one)
	}
	file, err := LoadConfig(filepath.Join(dir, "b.yaml"), bin)
	if err != nil || len(file.Providers) != 1 {
		t.Errorf("one file: got %v, %v", file, err)
	}
	if file.Hash == got.Hash || !strings.HasPrefix(file.Hash, "sha256:") {
		t.Errorf("hashes %s and %s", file.Hash, got.Hash)
	}
}

func TestLoadRejects(t *testing.T) {
	token := providerYAML("one") + "  tokenAttributes: "
	for name, test := range map[string]struct{ text, want string }{
		"another kind":            {"apiVersion: v1\nkind: Pod\n", `apiVersion is "v1" and kind is "Pod"; want "kubelet.config.k8s.io/v1" and "CredentialProviderConfig"`},
		"two documents":           {head + providerYAML("one") + "---\n" + head + providerYAML("one"), "more than one document"},
		"no YAML":                 {"a: b: c", "mapping values"},
		"an unknown field":        {head + providerYAML("one") + "  matchImage: a\n", `line 4: providers[0]: json: unknown field "matchImage"`},
		"another type":            {head + providerYAML("one") + providerYAML("two") + "  args: a\n", "providers[1]: json: cannot unmarshal string into Go struct field"},
		"a field of the top":      {head + providerYAML("one") + "more: 1\n", `unknown field "more"`},
		"none":                    {head, "providers: must not be empty"},
		"twice":                   {head + providerYAML("one") + providerYAML("one"), `providers[1].name: "one" is a duplicate; first defined in`},
		"a path for a name":       {head + providerYAML("../one"), `providers[0].name: "../one": want a file name`},
		"no program":              {head + providerYAML("none"), "providers[0].name: plugin binary: stat "},
		"all is missing":          {head + "- name: one\n", `providers[0].defaultCacheDuration: is required`},
		"another protocol":        {head + strings.Replace(providerYAML("one"), "io/v1", "io/v2", 1), `providers[0].apiVersion: "credentialprovider.kubelet.k8s.io/v2"`},
		"a scheme":                {head + strings.Replace(providerYAML("one"), "*.example", "https://a.example", 1), `providers[0].matchImages[0]: "https://a.example": must not have a scheme`},
		"a broken pattern":        {head + strings.Replace(providerYAML("one"), "*.example", `a\`, 1), `providers[0].matchImages[0]: "a\\"`},
		"a negative time":         {head + strings.Replace(providerYAML("one"), "10m", "-1s", 1), "providers[0].defaultCacheDuration: -1s must not be negative"},
		"a wrong variable":        {head + providerYAML("one") + "  env: [{name: A=B, value: c}]\n", `providers[0].env[0]: "A=B" is not a valid variable name`},
		"half of a token":         {head + token + "{}\n", "providers[0].tokenAttributes.serviceAccountTokenAudience: is required"},
		"no kind of cache":        {head + token + "{cacheType: Pod}\n", `providers[0].tokenAttributes.cacheType: "Pod": want ServiceAccount or Token`},
		"keys without an account": {head + token + "{requireServiceAccount: false, requiredServiceAccountAnnotationKeys: [a]}\n", "must be empty when requireServiceAccount is false"},
		"a key in two lists":      {head + token + "{requiredServiceAccountAnnotationKeys: [a], optionalServiceAccountAnnotationKeys: [b, a]}\n", `optionalServiceAccountAnnotationKeys[1]: "a" is a duplicate`},
		"a wrong key":             {head + token + "{optionalServiceAccountAnnotationKeys: ['a b']}\n", `optionalServiceAccountAnnotationKeys[0]: "a b"`},
		"an older protocol":       {head + strings.Replace(token, "io/v1", "io/v1beta1", 1) + "{cacheType: Token}\n", "providers[0].tokenAttributes: requires apiVersion credentialprovider.kubelet.k8s.io/v1"},
		"an older file":           {strings.Replace(head, "io/v1", "io/v1beta1", 1) + token + "{cacheType: Token}\n", "providers[0].tokenAttributes: requires apiVersion kubelet.config.k8s.io/v1"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "c.yaml")
			testkit.WriteFile(t, path, test.text)
			got, err := LoadConfig(path, binaries(t, "one"))
			if err == nil || !strings.Contains(err.Error(), test.want) || !strings.Contains(err.Error(), path) {
				t.Errorf("got %v, %v, want %q and the file in the error", got, err, test.want)
			}
		})
	}
	if _, err := LoadConfig(t.TempDir(), binaries(t)); err == nil || !strings.Contains(err.Error(), "contains no *.json") {
		t.Errorf("an empty directory: got %v", err)
	}
	bin := binaries(t, "one")
	file := filepath.Join(t.TempDir(), "c.yaml")
	testkit.WriteFile(t, file, head+providerYAML("one"))
	for dir, want := range map[string]string{filepath.Join(bin, "none"): "plugin directory: stat ", file: "is not a directory"} {
		if _, err := LoadConfig(file, dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", dir, err, want)
		}
	}
	if err := os.Chmod(bin, 0o777); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadConfig(file, bin); err == nil || !strings.Contains(err.Error(), "is world-writable") {
		t.Errorf("a world-writable directory: got %v", err)
	}
	if err := os.Chmod(bin, 0o755); err != nil {
		t.Fatal(err)
	}
	for mode, want := range map[os.FileMode]string{0o644: "is not an executable file", 0o777: "is writable by other users"} {
		if err := os.Chmod(filepath.Join(bin, "one"), mode); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadConfig(file, bin); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("mode %o: got %v, want %q", mode, err, want)
		}
	}
}

func TestMatches(t *testing.T) {
	for _, test := range []struct {
		pattern, image string
		want           bool
	}{
		{"reg.example", "reg.example/a", true},
		{"reg.example", "reg.example", true},
		{"reg.example", "reg.example.org/a", false},
		{"*.example", "reg.example/a", true},
		{"*.example", "a.reg.example/a", false},
		{"*.*.example", "a.reg.example/a", true},
		{"reg.*", "reg.example/a", true},
		{"app*.example", "apple.example/a", true},
		{"reg.example:5000", "reg.example:5000/a", true},
		{"reg.example:5000", "reg.example/a", false},
		{"reg.example", "reg.example:5000/a", false},
		{"reg.example/team", "reg.example/team/a", true},
		{"reg.example/team", "reg.example/teams/a", true}, // a plain prefix match, as upstream
		{"reg.example/team", "reg.example/a/team", false},
		{"127.0.0.1:5000", "127.0.0.1:5000/a", true},
		{"docker.io", "docker.io/library/busybox", true},
		{"a b", "a b", false},
	} {
		if got := Matches(test.pattern, test.image); got != test.want {
			t.Errorf("%s for %s: got %v, want %v", test.pattern, test.image, got, test.want)
		}
	}
}

func FuzzDecodeConfig(f *testing.F) {
	f.Add([]byte(head + providerYAML("one")))
	f.Add([]byte("- a"))
	f.Add([]byte("apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders: [null]\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		providers, err := decodeConfig(data)
		if err == nil && len(providers) == 0 {
			t.Error("no providers and no error")
		}
		for i := range providers {
			_ = check("x", &providers[i])
		}
	})
}

func FuzzMatches(f *testing.F) {
	f.Add("*.example:5000/a", "reg.example:5000/a/b")
	f.Add("[", "%zz")
	f.Fuzz(func(t *testing.T, pattern, image string) {
		if Matches(pattern, image) && !Matches(pattern, image+"/more") && !strings.ContainsAny(image, "?#") {
			t.Errorf("%q is for %q and not for what is below", pattern, image)
		}
	})
}
