package archive

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// TimeLayout formats the time, in UTC, in the name of a file.
const TimeLayout = "20060102T150405Z"

// splitExtension splits the name of a file before its extension, which may be two, as in .tar.gz.
func splitExtension(name string) (stem, extension string) {
	extension = filepath.Ext(name)
	if strings.HasSuffix(strings.TrimSuffix(name, extension), ".tar") {
		extension = ".tar" + extension
	}
	return strings.TrimSuffix(name, extension), extension
}

// DatedName returns an unused path beside path that has a time in its name.
func DatedName(path string, t time.Time) string {
	dir, base := filepath.Split(path)
	stem, extension := splitExtension(base)
	for {
		name := dir + stem + "-" + t.UTC().Format(TimeLayout) + extension
		if !exists(name) {
			return name
		}
		t = t.Add(time.Second)
	}
}

// datedPattern matches the stem of a backup that has a time in its name.
var datedPattern = regexp.MustCompile(`-\d{8}T\d{6}Z$`)

// BackupsBeside returns the path of a backup, and the paths of the temporary files and other backups that
// Holdfast has named in its directory.
func BackupsBeside(path string) []string {
	path = fspath.Real(path)
	dir := filepath.Dir(path)
	ownStem, _ := splitExtension(filepath.Base(path))
	ownStem = datedPattern.ReplaceAllString(ownStem, "")

	paths := []string{path}
	entries, _ := os.ReadDir(dir) // the command's own use of the directory reports an error
	for _, e := range entries {
		stem, _ := splitExtension(e.Name())
		undated := datedPattern.ReplaceAllString(stem, "")
		hasOwnName := undated == ownStem || strings.HasPrefix(stem, "holdfast-")
		isDatedBackup := undated != stem && hasOwnName
		isTemporary := strings.HasPrefix(e.Name(), tempfile.Prefix)
		if e.Type().IsRegular() && (isDatedBackup || isTemporary) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}

// StreamFiles returns the path of the regular file to which a standard stream is redirected, if it is.
func StreamFiles(stream any) []string {
	f, ok := stream.(*os.File)
	if !ok {
		return nil
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(int(f.Fd())))
	if err != nil {
		return nil
	}
	return []string{path}
}

// Names inside a backup, relative to the root directory.
const (
	StoreName     = "store.db" // a copy of the store; on disk the store is an etcd data directory
	InstanceName  = instance.IdentityFile
	ManifestsName = "manifests"

	GitDir = ".git"
)

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
