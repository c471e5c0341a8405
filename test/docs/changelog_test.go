package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestChangelogFindsLastBlocks runs the changelog's command that lists the files whose last value gains a newline.
func TestChangelogFindsLastBlocks(t *testing.T) {
	const manifestDir = "/var/lib/holdfast/manifests"
	command := regexp.MustCompile(`(?s)find -L ` + manifestDir + `.*?done\n`).FindString(read(t, "CHANGELOG.md"))
	if command == "" {
		t.Fatal("the changelog has no such command")
	}

	files := []struct {
		name, text string
		isListed   bool
	}{
		{"literal.yaml", "key: |\n  a\n  b", true},
		{"folded.yml", "key: >\n  a", true},
		{"with a comment.yaml", "key: |2+ # kept\n  a", true},
		{"windows.yaml", "key: |\r\n  a", true},
		{"stripped.yaml", "key: |-\n  a", false},
		{"newline.yaml", "key: |\n  a\n", false},
		{"plain.yaml", "key: a", false},
	}
	dir := t.TempDir()
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(dir, f.name), []byte(f.text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	// The exit code is that of the last file's grep.
	output, _ := exec.Command("sh", "-c", strings.Replace(command, manifestDir, dir, 1)).CombinedOutput()
	for _, f := range files {
		if got := strings.Contains(string(output), f.name+"\n"); got != f.isListed {
			t.Errorf("%s is listed: got %t, want %t; output:\n%s", f.name, got, f.isListed, output)
		}
	}
}
