package advice

import (
	"os"
	"path/filepath"
)

// traefikExample returns the path of the manifest that installs Traefik: below the prefix of an
// installation, or in the source tree of a build.
func traefikExample() string {
	const example = "examples/ingress/traefik.yaml"
	executable, err := os.Executable()
	if err != nil {
		return example
	}
	prefix := filepath.Dir(filepath.Dir(executable))
	for _, dir := range []string{filepath.Join(prefix, "share", "holdfast"), prefix} {
		path := filepath.Join(dir, example)
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return example
}
