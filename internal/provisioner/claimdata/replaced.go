package claimdata

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/fstrash"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
)

// Replaced describes data that a restore, an import or an undo has replaced, and that is retained outside the pools.
type Replaced struct {
	Name string
	// Claim is NAMESPACE/NAME, or the path of a host directory.
	Claim string
	Time  time.Time
	// Left is how much longer the node must run until the data expires, to within an hour.
	Left time.Duration
	// CanBeUndone indicates that an undo brings the data back.
	CanBeUndone bool

	// Dir is the directory with the data. It is empty if the data went to a device that is not mounted now.
	Dir string
	// Device is that device. The data is gone if the device has been wiped since.
	Device string

	isFile bool
}

// ListReplaced returns the replaced data outside the pools, the oldest first. It mounts no device.
func (g *Gate) ListReplaced() (list []Replaced, _ error) {
	entries, err := g.undoLog().Read()
	for _, e := range entries {
		r := Replaced{Name: e.Name(), Claim: e.Claim, Time: e.Time(), Left: max(e.Period-e.Age, 0), CanBeUndone: e.Restore != 0, isFile: e.IsFile}
		trash, isFound := trashWith(e)
		switch {
		case isFound:
			r.Dir = trash.Path(e.Name())
		case r.Left > 0 && e.State == undolog.Replaced && isDevice(e.Path) && len(mountedTrashes(e)) == 0:
			r.Device = e.Path
		default:
			continue
		}
		list = append(list, r)
	}
	return list, err
}

// trashWith returns the mounted trash outside the pools that has the data of an entry.
func trashWith(e undolog.Entry) (_ fstrash.Trash, isFound bool) {
	for _, trash := range mountedTrashes(e) {
		if trash.Has(e.Name()) {
			return trash, true
		}
	}
	return "", false
}

// EraseReplaced erases the data with that [Replaced.Name].
func (g *Gate) EraseReplaced(name string) error {
	entries, err := g.undoLog().Read()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(entries, func(e undolog.Entry) bool { return e.Name() == name })
	if i < 0 {
		return fmt.Errorf("the trash has no data named %q", name)
	}
	trash, isFound := trashWith(entries[i])
	if !isFound {
		return fmt.Errorf("%q is on no mounted disk: start a pod of %s, and repeat the command", name, label(entries[i].Claim, entries[i].IsFile))
	}
	if err := trash.Erase(name); err != nil {
		return err
	}
	return g.forgetData(func(e undolog.Entry) bool { return e.Name() == name })
}

// forgetData records that the entries which match have lost their data.
func (g *Gate) forgetData(match func(undolog.Entry) bool) error {
	return g.undoLog().Update(func(all undolog.Entries) undolog.Entries {
		for i, e := range all {
			if match(e) {
				all[i].Period = 0
			}
		}
		return all.Prune()
	})
}

// releaseReplaced returns a note for all replaced data outside the pools, which an uninstallation retains. The undo
// log retains its entries too, so that the data expires if another node runs in the same root directory.
func (g *Gate) releaseReplaced() (notes []string, _ error) {
	list, err := g.ListReplaced()
	if err != nil {
		return nil, err
	}
	for _, r := range list {
		where := r.Dir
		if where == "" {
			where = fmt.Sprintf("%s on the disk %s", treetar.TrashName, r.Device)
		}
		notes = append(notes, fmt.Sprintf("the data that %s had until %s is kept in %s; remove it manually if it is no longer needed",
			label(r.Claim, r.isFile), r.Time.Format(time.DateTime), where))
	}

	if !exists(string(g.undoLog())) {
		return notes, nil
	}
	return notes, g.forgetData(func(e undolog.Entry) bool {
		_, isOutside := trashWith(e)
		return e.Pool != "" && !isOutside
	})
}
