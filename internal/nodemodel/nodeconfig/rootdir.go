package nodeconfig

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// checkRootDir rejects a root directory in which the node could not work.
func (c Config) checkRootDir() error {
	var special string
	if _, err := instance.Open(c.RootDir); err != nil {
		// These characters are special in file name patterns. Few features use such patterns, so only a
		// new node is rejected, and an existing node stays usable.
		special = `\[`
	}
	if c.ContainerRuntimeEndpoint == "" {
		// These characters are special in the mount options of overlayfs.
		special += `,:"`
	}
	isForbidden := func(r rune) bool {
		isUnprintable := unicode.IsControl(r) || r == utf8.RuneError
		return isUnprintable || strings.ContainsRune(special, r)
	}

	for _, path := range []string{c.RootDir, fspath.Real(c.RootDir)} {
		if i := strings.IndexFunc(path, isForbidden); i >= 0 {
			r, _ := utf8.DecodeRuneInString(path[i:])
			return fielderror.Clausef("rootDir", "%q: containers cannot be mounted from a path that contains %q: choose another with --root-dir", path, r)
		}
	}
	return nil
}
