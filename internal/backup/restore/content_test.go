package restore

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// This file tests that what a pod creates in its claim affects no other claim, and is backed up like any other data.

func (h *host) nestTooDeeply(claim string) {
	testkit.Must(h.T, os.MkdirAll(filepath.Join(h.Dir(claim), strings.Repeat("d/", 1600)), 0o755))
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
	for _, step := range []string{"measuring the volumes", "writing "} {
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

// backUpToStream saves a stream in which db has failed after its survey.
func (h *host) backUpToStream() {
	h.T.Helper()
	progress := &backuphost.Steps{T: h.T, OnStep: func(text string) {
		if strings.HasPrefix(text, "writing ") {
			h.nestTooDeeply(db)
		}
	}}
	var stream bytes.Buffer
	done, err := backupfile.Create(h.T.Context(), backupfile.Config{Instance: h.Instance, Output: &stream, Volumes: true, Progress: progress})
	testkit.Must(h.T, err)
	if missing := done.Missing(); !slices.ContainsFunc(missing, func(o claimdata.Omission) bool { return o.Claim == db }) {
		h.T.Errorf("got the missing claims %v", missing)
	}
	h.source = archive.Source{File: h.BackupDisk + "/node.backup"}
	testkit.Must(h.T, os.WriteFile(h.source.File, stream.Bytes(), 0o600))
	testkit.Must(h.T, os.RemoveAll(filepath.Join(h.Dir(db), "d")))
}

func TestStreamRetractsClaimThatFails(t *testing.T) {
	h := newHost(t)
	// The claims of the application are read together: the first completely, db in part, and the last not at all.
	const first, last = "shop/a", "shop/z"
	h.AddClaim(first, saved)
	h.AddClaim(last, saved)
	h.Put("pods/shop/shop", podWith(first, db, last))
	h.backUpToStream()
	file := h.source

	index, err := archive.Verify(t.Context(), file, backuptest.Quiet{})
	testkit.Must(t, err)
	if len(index.Volumes) != 1 || !index.Has(media) {
		t.Errorf("the verified index has %d volumes, want only %s", len(index.Volumes), media)
	}
	backuphost.WantError(t, archive.ExtractFile(t.Context(), file, "volumes/"+first+"/note", io.Discard), "nested too deeply")

	for _, open := range []func(){func() { h.source = file }, func() { h.source = file; h.stream(0) }} {
		h.WriteNote(present, first, db, last, media)
		for _, claim := range []string{first, db, last} {
			open()
			backuphost.WantError(t, h.overwrite(claim), "nested too deeply")
		}
		open()
		testkit.Must(t, h.overwrite(media))
		h.WantNote(present, first, db, last)
		h.WantNote(saved, media)
	}
}

func podWith(claims ...string) *corev1.Pod {
	pod := &corev1.Pod{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "shop"}}
	for _, claim := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: filepath.Base(claim)}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: filepath.Base(claim), VolumeSource: source})
	}
	return pod
}

func TestNodeIsRestoredWithoutRetractedClaim(t *testing.T) {
	h := newHost(t)
	h.backUpToStream()
	h.WriteNote(present, db, media)
	h.Stop()
	h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
	h.steps.Want("lacks the data of claim " + db)
	h.WantNote(present, db)
	h.WantNote(saved, media)
}

func TestFileHasVerySparseClaim(t *testing.T) {
	h := newHost(t)
	testkit.Must(t, os.Truncate(h.NoteFile(db), 2<<40))

	cfg := backupfile.Config{Instance: h.Instance, File: h.BackupDisk + "/node.backup", Volumes: true, Progress: &backuphost.Steps{T: t}}
	done, err := backupfile.Create(t.Context(), cfg)
	testkit.Must(t, err)
	if missing := done.Missing(); len(missing) > 0 {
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
