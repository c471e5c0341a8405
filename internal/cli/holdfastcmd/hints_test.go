package holdfastcmd

import (
	"os"
	"path/filepath"
	"testing"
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
		{"a copy/holdfast", "'" + dir + "/a copy/holdfast'", "MANIFEST.yaml"},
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
