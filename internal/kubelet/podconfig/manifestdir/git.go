package manifestdir

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A GitOperation is a git command that has begun and not finished in a work tree with manifests.
// Files may be missing until the command has finished.
type GitOperation struct {
	Name   string // "checkout", "rebase" or "merge"
	Marker string // the absolute path that exists while the operation is in progress
}

// gitMarkers are the entries of a git directory that exist only during an operation. Git also locks
// the index during each step of a rebase or merge, so index.lock comes last.
var gitMarkers = []GitOperation{
	{"rebase", "rebase-merge"},
	{"rebase", "rebase-apply"},
	{"merge", "MERGE_HEAD"},
	{"checkout", "index.lock"},
}

// findGitOperation returns the first operation in any work tree that holds a scanned directory, or
// zero. It tracks the markers, so that their creation and removal cause a scan.
func (s *scanner) findGitOperation(r *scanResult) GitOperation {
	var found GitOperation
	visited := map[string]bool{}
	for _, dir := range slices.Sorted(maps.Keys(r.watch)) {
		gitDir := s.findGitDir(dir, visited)
		if gitDir == "" {
			continue
		}
		for _, op := range gitMarkers {
			op.Marker = filepath.Join(gitDir, op.Marker)
			r.track(op.Marker)
			exists := r.paths[op.Marker] != fingerprint{}
			if exists && found.Name == "" {
				found = op
			}
		}
	}
	return found
}

// findGitDir returns the git directory of the work tree that holds dir. It returns "" if there is
// none, or if the search reaches a directory that an earlier search visited.
func (s *scanner) findGitDir(dir string, visited map[string]bool) string {
	for ; !visited[dir]; dir = filepath.Dir(dir) {
		visited[dir] = true
		path := filepath.Join(dir, ".git")
		info, err := os.Stat(path)
		if err != nil {
			continue
		}
		if info.IsDir() {
			return path
		}
		// In a linked work tree or a submodule, a file names the directory.
		data, _ := s.fsys.ReadRegular(path)
		line := strings.TrimSpace(string(data))
		target, ok := strings.CutPrefix(line, "gitdir: ")
		if !ok {
			continue
		}
		if filepath.IsAbs(target) {
			return filepath.Clean(target)
		}
		return filepath.Join(dir, target)
	}
	return ""
}
