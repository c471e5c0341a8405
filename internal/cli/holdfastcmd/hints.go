package holdfastcmd

import (
	"os"
	"os/exec"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// commandName returns the shell word that runs the binary at exe: "holdfast" if PATH leads to it,
// and its path otherwise.
func commandName(exe string) string {
	found, err := exec.LookPath("holdfast")
	if err == nil {
		found, err = filepath.EvalSymlinks(found)
	}
	isInPath := err == nil && found == exe
	if exe == "" || isInPath {
		return "holdfast"
	}
	return shellword.Quote(exe)
}

// firstExample returns the path of hello.yaml in the installation or the checkout that the binary
// at exe belongs to, or a placeholder.
func firstExample(exe string) string {
	for _, dir := range []string{"share/holdfast/examples", "examples"} {
		path := filepath.Join(exe, "..", "..", dir, "hello.yaml")
		if _, err := os.Stat(path); err == nil {
			return shellword.Quote(path)
		}
	}
	return "MANIFEST.yaml"
}
