package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"k8s.io/apimachinery/pkg/util/version"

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

// minCrun is the first crun that accepts any version of the OCI specification.
const minCrun = "1.14.3"

// crunVersion parses the first line of "crun --version". It returns nil for other text.
func crunVersion(line string) *version.Version {
	number, ok := strings.CutPrefix(line, "crun version ")
	if v, err := version.ParseGeneric(number); ok && err == nil {
		return v
	}
	return nil
}

// runtimeHandlers reports on the configured runtime handlers, if there are any.
func runtimeHandlers(h Host) Finding {
	const id = "runtime-handlers"
	var found []string
	for _, p := range h.Handlers {
		why := "pods of the handler " + p.Name + " cannot start"
		crun := crunVersion(p.Version)
		switch {
		case p.Err != nil:
			return Finding{id, Error, fmt.Sprintf("%s does not run: %v", p.Path, p.Err), why, "install it, or remove it from runtimeHandlers"}
		case crun != nil && crun.LessThan(version.MustParseGeneric(minCrun)):
			return Finding{
				id, Error, p.Version + " rejects containerd's version of the OCI specification", why,
				"install crun " + minCrun + " or newer, or remove it from runtimeHandlers",
			}
		case crun != nil && h.Hybrid != "":
			return Finding{
				id, Error, "crun rejects this host's mix of cgroup v1 and v2, which has " + h.Hybrid + " in v2", why,
				"boot with systemd.unified_cgroup_hierarchy=1, or remove it from runtimeHandlers",
			}
		}
		found = append(found, p.Name+" ("+cmp.Or(p.Version, p.Path)+")")
	}
	if len(found) == 0 {
		return Finding{}
	}
	return Finding{ID: id, Level: OK, Found: strings.Join(found, ", ")}
}
