package holdfastcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

func TestHintsNameWhatExists(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"prefix/bin/holdfast", "prefix/share/holdfast/examples/hello.yaml",
		"checkout/bin/holdfast", "checkout/examples/hello.yaml", "a copy/holdfast", "path/other",
	} {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(dir+"/checkout/bin/holdfast", dir+"/path/holdfast"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+"/path")
	for _, c := range []struct{ exe, command, example string }{
		{"checkout/bin/holdfast", "holdfast", dir + "/checkout/examples/hello.yaml"},
		{"prefix/bin/holdfast", dir + "/prefix/bin/holdfast", dir + "/prefix/share/holdfast/examples/hello.yaml"},
		{"a copy/holdfast", dir + "/a copy/holdfast", "MANIFEST.yaml"},
	} {
		exe := filepath.Join(dir, c.exe)
		if command, example := commandName(exe), firstExample(exe); command != c.command || example != c.example {
			t.Errorf("%s: got %s and %s, want %s and %s", c.exe, command, example, c.command, c.example)
		}
	}
}

func TestSuggestsDefaultNode(t *testing.T) {
	for message, want := range map[string]bool{
		"free disk space":                                         false,
		`run "holdfast down"`:                                     true,
		`run "holdfast down --root-dir /srv/a"`:                   false,
		`run "holdfast down --root-dir /srv/a" and "holdfast up"`: true,
		`"holdfast stop" needs root`:                              false,
		`name an application (see "holdfast stop --help")`:        false,
	} {
		if got := suggestsDefaultNode(message, "holdfast stop"); got != want {
			t.Errorf("%s: got %t, want %t", message, got, want)
		}
	}
}

func TestWelcomeSuggestsTheExampleOnlyWithoutManifests(t *testing.T) {
	for file, want := range map[string]bool{"README.md": true, ".git/config": true, "web.yaml": false, "shop/web.yaml": false} {
		cfg := nodeconfig.Config{ManifestDir: t.TempDir()}
		path := filepath.Join(cfg.ManifestDir, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		printWelcome(&out, &instance.Instance{Root: "/node"}, cfg, 0)
		if got := strings.Contains(out.String(), "Try:\n  cp "); got != want {
			t.Errorf("with %s: suggests the example: %t, want %t\n%s", file, got, want, out.String())
		}
	}
}
