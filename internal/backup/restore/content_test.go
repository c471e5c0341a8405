package restore

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file tests that what a pod creates in its claim affects no other claim, and is backed up like any other data.

func (h *host) nestTooDeeply(claim string) {
	testkit.Must(h.T, os.MkdirAll(filepath.Join(h.Dir(claim), strings.Repeat("d/", 1001)), 0o755))
}

func TestNamesOfTheNodeSurviveABackup(t *testing.T) {
	t.Parallel()
	content := map[string]string{"note": saved, ".holdfast-import/old/a": "a", ".holdfast-trash/b": "b", "d/.holdfast-import": "c"}
	for name, backUp := range map[string]func(*host){
		"file":       (*host).backUpToFile,
		"repository": (*host).backUpToRepository,
		"live": func(h *host) {
			h.Annotate(db, wellknown.Backup, wellknown.BackupLive)
			h.backUpToRepository()
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			backuptest.WriteTree(t, h.Dir(db), content)
			backUp(h)
			h.WriteNote(present, db)
			testkit.Must(t, h.overwrite(db))
			if diff := cmp.Diff(backuptest.ReadTree(t, h.Dir(db)), content); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestFileOmitsTooDeepClaim(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"measuring the claims", "writing "} {
		t.Run("since "+step, func(t *testing.T) {
			h := newHost(t)
			h.source = archive.Source{File: h.BackupDisk + "/node.backup"}
			progress := &backuphost.Steps{T: t, OnStep: func(text string) {
				if strings.HasPrefix(text, step) {
					h.nestTooDeeply(db)
				}
			}}
			done, err := backupfile.Create(t.Context(), backupfile.Config{Instance: h.Instance, File: h.source.File, Volumes: true, Progress: progress})
			testkit.Must(t, err)
			if missing := done.Missing(); len(missing) != 1 || missing[0].Claim != db || !strings.Contains(missing[0].Reason, "nested too deeply") {
				t.Errorf("got the missing claims %v", missing)
			}

			h.WriteNote(present, media)
			testkit.Must(t, h.overwrite(media))
			h.WantNote(saved, media)
		})
	}
}

func TestStreamOmitsTooDeepClaim(t *testing.T) {
	h := newHost(t)
	h.nestTooDeeply(db)
	var stream bytes.Buffer
	done, err := backupfile.Create(t.Context(), backupfile.Config{Instance: h.Instance, Output: &stream, Volumes: true, Progress: backuptest.Quiet{}})
	testkit.Must(t, err)
	if missing := done.Missing(); len(missing) != 1 || missing[0].Claim != db {
		t.Errorf("got the missing claims %v", missing)
	}
}

func TestFullDestinationOmitsNoClaim(t *testing.T) {
	h := newHost(t)
	h.WriteBulk(db, 32<<20)
	h.LeaveFree(h.BackupDisk, 4<<20)
	_, err := backupfile.Create(t.Context(), backupfile.Config{Instance: h.Instance, File: h.BackupDisk + "/node.backup", Volumes: true, Progress: backuptest.Quiet{}})
	if err == nil {
		t.Error("the backup has succeeded")
	}
}
