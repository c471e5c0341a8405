package mounttable

import (
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// Aliases returns a path without symlinks, followed by the other paths at which bind mounts show the same file. After
// "mount --bind /srv/project /opt/app", /srv/project/db and /opt/app/db are aliases. The file need not exist.
func (t Table) Aliases(path string) []string {
	aliases := []string{path}
	own := t.At(path)
	if own == nil {
		return aliases
	}
	below, _ := fspath.Rel(path, own.Mountpoint)
	inFilesystem := filepath.Join(own.Root, below)

	for _, m := range t.All {
		if m.Major != own.Major || m.Minor != own.Minor {
			continue
		}
		relative, isShown := fspath.Rel(inFilesystem, m.Root)
		alias := filepath.Join(m.Mountpoint, relative)
		if isShown && t.At(alias) == m && !slices.Contains(aliases, alias) {
			aliases = append(aliases, alias)
		}
	}
	return aliases
}
