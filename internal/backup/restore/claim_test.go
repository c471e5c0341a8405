package restore

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestClaimIsRestoredAndUndone(t *testing.T) {
	forEachSource(t, func(t *testing.T, h *host) {
		h.SetApplications(control.Application{Name: "shop", Claims: []string{media}}, control.Application{Name: "other", Claims: []string{db}})
		claims, err := VolumesOfApplication(t.Context(), h.Instance, "shop")
		testkit.Must(t, err)

		testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, DryRun: true}, claims.Own...))
		h.steps.Want("would be stopped meanwhile: shop")
		h.WantNote(present, db, media)
		h.wantCalls()

		// The application writes until it is stopped, and reads as soon as it is started.
		h.Intercept(func(call string) error {
			if call == "stop shop" {
				return os.WriteFile(h.NoteFile(media), []byte("last write"), 0o644)
			}
			if note, _ := os.ReadFile(h.NoteFile(media)); string(note) != saved {
				t.Errorf("%s: the claim has %q", call, note)
			}
			return nil
		})
		testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, UndoCommand: "undo"}, claims.Own...))
		h.WantNote(saved, media)
		h.WantNote(present, db)
		h.wantCalls("stop shop", "start shop")
		h.steps.Want("To undo this, run: undo")
		h.FailCall("")

		_, err = h.undo(ClaimConfig{DryRun: true})
		testkit.Must(t, err)
		h.WantNote(saved, media)
		h.mustUndo()
		h.WantNote("last write", media)
		h.wantCalls("stop shop", "start shop")
		h.wantUnfinished(false)
		if _, err := h.undo(ClaimConfig{}); !errors.Is(err, claimdata.ErrNothingToUndo) {
			t.Errorf("a second undo: got %v, want %v", err, claimdata.ErrNothingToUndo)
		}
	})
}

func TestRejectedClaimRestoreChangesNothing(t *testing.T) {
	t.Parallel()
	type request struct {
		ClaimConfig
		claims []string
	}
	for name, test := range map[string]struct {
		// prepare is called for a request that overwrites db and media, which the application uses.
		prepare func(*host, *request)
		want    string
	}{
		"a claim has data":         {func(_ *host, r *request) { r.Overwrite = false }, "give --overwrite"},
		"the backup lacks a claim": {func(_ *host, r *request) { r.claims = append(r.claims, "shop/bd") }, "the backup lacks claim shop/bd"},
		"the file does not have the host directory": {
			func(h *host, r *request) { r.claims = append(r.claims, h.Disk+"/site") }, "the backup lacks directory",
		},
		"the review fails": {func(_ *host, r *request) {
			r.Review = func(context.Context, archive.Index) error { return errDeclined }
		}, errDeclined.Error()},
		"the operator declines an erasure": {func(h *host, r *request) {
			h.disableTrash()
			r.Confirm = decline
		}, errDeclined.Error()},
		"the operator declines an erasure on a stopped node": {func(h *host, r *request) {
			h.disableTrash()
			h.Stop()
			r.Confirm = decline
		}, errDeclined.Error()},
		"the file is damaged":     {func(h *host, _ *request) { backuphost.FlipBit(h.T, h.source.File) }, archive.ErrDamaged.Error()},
		"the stream is truncated": {func(h *host, _ *request) { h.SetApplications(); h.stream(4) }, archive.ErrDamaged.Error()},
		"a stopped node lacks a claim": {func(h *host, _ *request) {
			h.DeleteClaim(media)
			h.Stop()
		}, "--exclude-claim " + media},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.backUpToFile()
			h.WriteNote(present, db, media)
			h.runShop(db, media)
			r := request{ClaimConfig{Overwrite: true}, []string{db, media}}
			test.prepare(h, &r)

			err := h.restoreClaims(t.Context(), r.ClaimConfig, r.claims...)
			h.WantNote(present, db)
			h.wantCalls()
			h.wantUnfinished(false)
			backuphost.WantError(t, err, test.want)
		})
	}
}

func TestClaimRestoreInterruptedAtEveryStep(t *testing.T) {
	forEachSource(t, func(t *testing.T, h *host) {
		h.runShop(db, media)
		restore := func(ctx context.Context) error {
			h.WriteNote(present, db, media)
			return h.restoreClaims(ctx, ClaimConfig{Overwrite: true}, db, media)
		}
		h.interruptAtEveryStep(restore, func(err error) {
			h.WantNote(h.Note(db), media)
			if err == nil {
				h.WantNote(saved, db)
			}
			if calls := h.TakeCalls("stop", "start"); len(calls) > 0 && !slices.Contains(calls, "start shop") {
				t.Errorf("got the calls %q, want the application to be started again", calls)
			}
			h.runShop(db, media)
			h.wantUnfinished(false)
		})
	})
}

func TestApplicationReturnsToItsMode(t *testing.T) {
	h := newHost(t)
	h.backUpToFile()
	for _, test := range []struct {
		app  control.Application
		want []string
	}{
		{control.Application{State: appstatus.Paused}, []string{"stop shop", "start-paused shop"}},
		{control.Application{Stopped: true}, nil},
	} {
		test.app.Name, test.app.Claims = "shop", []string{db}
		h.SetApplications(test.app)
		h.WriteNote(present, db)
		testkit.Must(t, h.overwrite(db))
		h.WantNote(saved, db)
		h.wantCalls(test.want...)
	}
}

// The request may have taken effect.
func TestApplicationIsStartedAfterItsStopHasFailed(t *testing.T) {
	h := newHost(t)
	h.backUpToFile()
	h.WriteNote(present, db)
	h.runShop(db)
	h.FailCall("stop shop")
	backuphost.WantError(t, h.overwrite(db), "its data is unchanged")
	h.WantNote(present, db)
	h.wantCalls("stop shop", "start shop")
}

// If the node goes down during the stop, both requests fail, and the application returns with the node.
func TestStartIsAdvisedOnlyAfterAStop(t *testing.T) {
	for failing, want := range map[string]bool{"start shop": true, "stop shop, start shop": false} {
		t.Run(failing, func(t *testing.T) {
			h := newHost(t)
			h.backUpToFile()
			h.runShop(db)
			h.Intercept(func(call string) error {
				if strings.Contains(failing, call) {
					return errors.New("injected fault")
				}
				return nil
			})
			if err := h.overwrite(db); err == nil || strings.Contains(err.Error(), ` start shop"`) != want {
				t.Errorf("got %v, want the advice to start the application: %t", err, want)
			}
		})
	}
}

func TestDeletedClaimIsCreated(t *testing.T) {
	forEachSource(t, func(t *testing.T, h *host) {
		h.DeleteClaim(db)
		backuphost.WantError(t, h.restoreClaims(t.Context(), ClaimConfig{}, db, media), "give --overwrite")
		testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{DryRun: true}, db))
		if exists(h.Dir(db)) {
			t.Error("a rejected restore or a dry run has created a volume")
		}

		testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{}, db))
		h.WantNote(saved, db)
		if !h.mustUndo().WasEmpty {
			t.Error("the undo does not report that the claim was empty")
		}
		h.WantNote(saved, db)
	})
}

func TestPathThatIsExcludedSinceTheBackupIsKept(t *testing.T) {
	h := newHost(t)
	h.backUpToRepository()
	h.WriteNote(present, db, h.Dir(db)+"/cache")
	h.Annotate(db, wellknown.BackupExcludePaths, "cache")
	testkit.Must(t, h.overwrite(db))
	h.WantNote(saved, db)
	h.WantNote(present, h.Dir(db)+"/cache")
}

// tarOf returns an archive with one note.
func tarOf(t *testing.T, note string) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	testkit.Must(t, w.WriteHeader(&tar.Header{Name: "note", Mode: 0o644, Size: int64(len(note))}))
	_, err := io.WriteString(w, note)
	testkit.Must(t, errors.Join(err, w.Close()))
	return &b
}

func TestImport(t *testing.T) {
	h := newHost(t)
	importInto := func(overwrite bool, r io.Reader) error {
		return Import(t.Context(), h.claimConfig(ClaimConfig{Overwrite: overwrite}), db, r)
	}
	backuphost.WantError(t, importInto(false, tarOf(t, "imported")), "give --overwrite")
	backuphost.WantError(t, importInto(true, io.LimitReader(tarOf(t, "imported"), 515)), "the volume is unchanged")
	h.runShop(db)
	backuphost.WantError(t, importInto(true, tarOf(t, "imported")), "in use by pod shop")
	h.WantNote(saved, db)

	h.SetApplications()
	h.WriteNote(present, h.Dir(db)+"/cache")
	h.Annotate(db, wellknown.BackupExcludePaths, "cache")
	testkit.Must(t, importInto(true, tarOf(t, "imported")))
	h.WantNote("imported", db)
	h.steps.Want("including what scheduled backups exclude: cache")
	h.mustUndo()
	h.WantNote(saved, db)
}

// A raw device is overwritten in place. The test is not parallel, because the processes that other tests
// start would inherit the open device for a moment.
func TestRawDevice(t *testing.T) {
	const raw = "shop/raw"
	h := newSerialHost(t)
	device := h.AddRawClaim(raw)
	write := func(note string) { testkit.Must(t, os.WriteFile(device, []byte(note+"\n"), 0)) }
	wantNote := func(want string) {
		t.Helper()
		data, err := os.ReadFile(device)
		testkit.Must(t, err)
		if got, _, _ := strings.Cut(string(data[:100]), "\n"); got != want {
			t.Fatalf("the device has the note %q, want %q", got, want)
		}
	}
	write(saved)
	h.backUpToRepository()
	h.backUpToFile()
	write(present)
	h.runShop(raw)

	t.Log("a stream cannot be verified first")
	h.stream(4)
	err := h.overwrite(raw)
	wantNote(present)
	backuphost.WantError(t, err, errMustVerify.Error())
	h.wantCalls()

	// The hook ends the image early, from the given call of dump on. The first call reads the node's state.
	h.source = archive.Source{}
	breakImage := func(call string) {
		h.HookRestic(`if [ "$1" = dump ] && [ "$(grep -c dump "$dir/calls")" -ge ` + call + ` ]; then
			restic "$@" >"$dir/image"; head -c 6M "$dir/image"; echo "Fatal: injected fault" >&2; exit 1; fi`)
	}
	t.Log("the repository is damaged")
	breakImage("2")
	err = h.overwrite(raw)
	wantNote(present)
	backuphost.WantError(t, err, "injected fault")
	h.wantCalls("stop shop", "start shop")
	h.wantUnfinished(false)

	t.Log("the repository fails after the verification")
	breakImage("3")
	backuphost.WantError(t, h.overwrite(raw), "injected fault")
	h.wantCalls("stop shop")
	h.wantUnfinished(true)

	t.Log("the restore is repeated")
	h.HookRestic("")
	testkit.Must(t, h.overwrite(raw))
	wantNote(saved)
	h.wantUnfinished(false)

	t.Log("no process starts while the device is being opened")
	testkit.Must(t, h.withSource(t.Context(), func(source Source) error {
		backup, err := source.openAll()
		testkit.Must(t, err)
		defer backup.Close()
		h.HookRestic("")
		data := source.data(backup, archive.Selection{}, h.steps)
		defer data.Close()
		_, err = data.Volume(t.Context(), raw)
		return err
	}))
	if calls := h.ResticCalls(); len(calls) > 0 {
		t.Errorf("got the calls %q before the first read", calls)
	}
}
