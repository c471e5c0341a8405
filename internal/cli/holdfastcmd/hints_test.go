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
