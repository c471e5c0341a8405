package holdfastcmd

import (
	"os"
	"path/filepath"
	"testing"
)

func TestManifestName(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "shop"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"web.yaml", "shop/db.yaml"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(filepath.Join(dir, "shop"))
	for arg, want := range map[string]string{
		"web.yaml":                     "web.yaml",
		"shop/db.yaml":                 "shop/db.yaml",
		"db.yaml":                      "shop/db.yaml",
		"../web.yaml":                  "web.yaml",
		filepath.Join(dir, "web.yaml"): "web.yaml",
		"/elsewhere/web.yaml":          "/elsewhere/web.yaml",
	} {
		if got := manifestName(dir, arg); got != want {
			t.Errorf("%s: got %s, want %s", arg, got, want)
		}
	}
}
