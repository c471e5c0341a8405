package holdfastcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestPurgeWithoutNodeExplainsWhatRemains(t *testing.T) {
	root := t.TempDir()
	f := uninstallFlags{purge: true, ignoreNotFound: true}
	for _, step := range []struct{ dir, advice string }{{"volumes", "remove them manually: "}, {"disk-records", "; keep "}} {
		dir := filepath.Join(root, step.dir)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := f.withoutNode(newCommand(), root); err == nil || !strings.Contains(err.Error(), step.advice+dir) {
			t.Errorf("got %v, want %q", err, step.advice+dir)
		}
	}
}
