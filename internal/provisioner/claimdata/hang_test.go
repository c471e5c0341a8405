package claimdata

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata/undolog"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestStartTouchesOnlyOwnVolumes runs the checks of a container's start while a share hangs. The share has
// replaced data, an interrupted restore and, through a symlink, a pool.
func TestStartTouchesOnlyOwnVolumes(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	share, pool := n.path("share"), n.path("pool")
	testkit.Must(t, os.Mkdir(share, 0o755))
	fs := hangingfs.Mount(t, share)
	testkit.Must(t, os.Symlink("share/pool", pool))
	n.cfg.Classes["remote"] = dirpool.Class{HostDir: pool}
	own := n.hostPath("web", "srv", oldFiles())

	gate := New(n.cfg)
	testkit.Must(t, gate.undoLog().Update(func(undolog.Entries) undolog.Entries {
		return undolog.Entries{
			{ID: 1, State: undolog.Replaced, Path: share + "/files", Top: share},
			{ID: 2, State: undolog.Pending, Path: share + "/db", Pool: pool},
		}
	}))
	fs.Hang()
	defer fs.Answer()

	done := make(chan error, 1)
	go func() {
		gate.TrashesIn(own.Path)
		done <- errors.Join(gate.CheckHostPath(t.Context(), own.Path, true), gate.CheckHostPath(t.Context(), own.Path, false), n.checkMount(gate, own))
	}()
	testkit.Eventually(t, "the checks return", func() error {
		select {
		case err := <-done:
			testkit.Must(t, err)
			return nil
		default:
			return errors.New("they are still running")
		}
	})
}

func TestSurveyRejectsOnlyVolumesOfHungShare(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	own := n.hostPath("web", "srv", oldFiles())
	share := n.path("mnt/share")
	testkit.Must(t, os.MkdirAll(share, 0o755))
	fs := hangingfs.Mount(t, share)
	session := New(n.cfg).Open(SessionConfig{})
	testkit.Must(t, session.Disks.CheckResponds(t.Context(), share))

	fs.Hang()
	defer fs.Answer()
	session.Disks.Timeout = time.Millisecond
	for _, dir := range []string{share + "/files", share, n.path("mnt")} {
		if _, err := session.Survey(t.Context(), HostDirectory(dir)); err == nil || !strings.Contains(err.Error(), share+" has not responded") {
			t.Errorf("%s: got %v", dir, err)
		}
		// A backup checks even the claims that it excludes.
		wantError(t, session.Check(t.Context(), HostDirectory(dir)), share+" has not responded")
	}
	if _, err := session.Survey(t.Context(), own); err != nil {
		t.Errorf("a local volume: %v", err)
	}
}

// TestBackupBesideHungPool runs the calls of a backup that concern all pools. One pool is on a share, behind a symlink.
func TestBackupBesideHungPool(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	share, link := n.path("share"), n.path("link")
	testkit.Must(t, os.Mkdir(share, 0o755))
	fs := hangingfs.Mount(t, share)
	testkit.Must(t, os.Symlink("share/pool", link))
	n.cfg.Classes["remote"] = dirpool.Class{HostDir: link}
	gate := New(n.cfg)
	gate.Disks.Timeout = time.Millisecond
	fs.Hang()
	defer fs.Answer()

	omitted := gate.Unbound(t.Context(), Objects{})
	if len(omitted) != 1 || !strings.Contains(omitted[0].Reason, link+": the filesystem hangingfs at "+share+" has not responded") {
		t.Errorf("got the omissions %+v, want the pool", omitted)
	}
	moved := &Volume{Claim: "default/db", Kind: Directory, Path: n.path("former-pool/pvc-1")}
	if gate.HasIntactCopy(t.Context(), moved) {
		t.Error("a volume that no readable pool has counts as intact")
	}
	wantError(t, gate.Open(SessionConfig{}).Check(t.Context(), moved), share+" has not responded")
	wantError(t, gate.Disks.CheckResponds(t.Context(), link+"/backups"), share+" has not responded")
	if errs := gate.Disks.CheckAll(t.Context(), []string{n.host, link, share + "/a"}); len(errs) != 2 || errs[n.host] != nil {
		t.Errorf("got %v, want errors for the two paths on the share", errs)
	}
	if _, err := gate.SpareSpace(n.cfg.Owner.Root); err != nil {
		t.Error(err)
	}
	if _, exists := gate.Host().FileType(link); !exists {
		t.Error("a link to the share counts as missing")
	}
}
