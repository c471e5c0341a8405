package inplace

import (
	"os"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
)

// A database that is a single file keeps its log next to it, under a name that begins alike. Either file corrupts the
// other if they are of different ages. So the files of one family all get the backup's versions, or all stay.

// familyOf returns a file's name up to its first dot or dash: app.db, app.db-wal and app.log are the family "app".
func familyOf(name string) string {
	if end := strings.IndexAny(name[1:], ".-"); end >= 0 {
		return name[:1+end]
	}
	return name
}

// newerFamilies returns the families in a directory of which a file stays, although the backup does not have its content.
func (p *planner) newerFamilies(dir entry) (sets.Set[string], error) {
	families := sets.New[string]()
	if dir.zone == whole || dir.zone == volume { // Here all other files are written, or none.
		return families, nil
	}
	present, err := os.ReadDir(dir.path)
	if err != nil && !isMissing(err) {
		return nil, err
	}

	for _, child := range present {
		e := dir.child(child.Name())
		if !child.Type().IsRegular() || p.isRead(e.name) || isEmptyFile(e.path) {
			continue
		}
		saved := digest(p.savedPath(e))
		if saved == "" || (!p.mayReplace(e) && saved != digest(e.path)) {
			families.Insert(familyOf(child.Name()))
		}
	}
	return families, nil
}
