package doctor

import (
	"errors"
	"io/fs"

	"github.com/holdfast-dev/holdfast/internal/lib/boltfile"
)

// runtimeDatabase reports on the private containerd's database, unless it is intact or in use.
func runtimeDatabase(h Host) Finding {
	const id = "runtime-database"
	switch err := h.DatabaseErr; {
	case err == nil, errors.Is(err, boltfile.ErrInUse), errors.Is(err, fs.ErrPermission):
		return Finding{}
	case !errors.Is(err, boltfile.ErrDamaged):
		return Finding{id, Error, err.Error(), "containerd cannot start without its database", "check the disk: dmesg"}
	case h.PodsRun:
		return Finding{
			id, Error, err.Error(), "containerd cannot start, and its database is not replaced while containers run",
			`"holdfast down", then start the node again`,
		}
	default:
		return Finding{
			id, Warning, err.Error(), "the next start replaces the database and imports the archives again; other images must be pulled",
			"check the disk (dmesg), then start the node",
		}
	}
}
