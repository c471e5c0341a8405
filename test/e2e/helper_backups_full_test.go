//go:build full

package e2e

import (
	"crypto/rand"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// backupProblems returns the codes of the node's problems with backups.
func (n *node) backupProblems() (codes []health.Code) {
	for _, p := range n.problems() {
		if strings.HasPrefix(string(p.Code), "Backup") {
			codes = append(codes, p.Code)
		}
	}
	return codes
}

func (n *node) wantBackupProblems(want ...health.Code) {
	n.t.Helper()
	if got := n.backupProblems(); !slices.Equal(got, want) {
		n.t.Errorf("the problems with backups are %v, want %v", got, want)
	}
}

// fingerprint lists all that a backup must preserve of the files in dir.
func (n *node) fingerprint(dir string) string {
	n.t.Helper()
	return n.mustShell("cd " + dir + `; find . -printf '%p %y %m %U %G %n %l\n' | sort; find . -type f -print0 | sort -z | xargs -0 sha256sum`)
}

// awaitSnapshotOfNow returns a snapshot that was begun after the call.
func (n *node) awaitSnapshotOfNow() (snapshot nodesnapshot.Snapshot) {
	n.t.Helper()
	// The store is copied before the manifests are read, so only the second snapshot is certain.
	for range 2 {
		marker := "." + rand.Text()
		writeFile(n.t, filepath.Join(n.root, "manifests", marker), "")
		n.eventually("a snapshot is written", func() error {
			snapshot, _ = nodesnapshot.Newest(n.openInstance())
			if !slices.ContainsFunc(snapshot.Files, func(e archive.Entry) bool { return strings.HasSuffix(e.Name, marker) }) {
				return errors.New("not yet")
			}
			return nil
		})
	}
	return snapshot
}
