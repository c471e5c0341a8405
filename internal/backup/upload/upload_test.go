package upload

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { backuphost.Main(m) }

const (
	db    = "shop/db"
	media = "shop/media"
)

// A host retains only its last backup, so that a test sees at once what the retention would remove.
type host struct{ *backuphost.Host }

// newHost makes the test parallel, and returns a host with the claim db, whose note is "first".
func newHost(t *testing.T) host {
	t.Helper()
	t.Parallel()
	h := host{backuphost.New(t)}
	h.Configure(func(c *nodeconfig.Config) {
		c.Backups.Retention = nodeconfig.Retention{Last: new(1), Hourly: new(0), Daily: new(0), Weekly: new(0), Monthly: new(0)}
	})
	h.AddClaim(db, "first")
	return h
}

func (h host) run(cfg Config) (Result, error) {
	cfg.Instance = h.Instance
	if cfg.Progress == nil {
		cfg.Progress = &backuphost.Steps{T: h.T}
	}
	return Run(h.T.Context(), cfg)
}

func (h host) mustRun(cfg Config) Result {
	h.T.Helper()
	result, err := h.run(cfg)
	testkit.Must(h.T, err)
	return result
}

// backUp performs a scheduled run, which does no maintenance unless the test has made that due.
func (h host) backUp() Result {
	h.T.Helper()
	return h.mustRun(Config{Scheduled: true})
}

// at returns a progress that calls do at each step that contains text.
func (h host) at(text string, do func()) *backuphost.Steps {
	return &backuphost.Steps{T: h.T, OnStep: func(step string) {
		if strings.Contains(step, text) {
			do()
		}
	}}
}

// wantBackedUp checks the notes of volumes in the newest backup.
func (h host) wantBackedUp(want string, volumes ...string) {
	h.T.Helper()
	newest := h.Runs()[0]
	for _, volume := range volumes {
		if got := h.NoteIn(newest, volume); got != want {
			h.T.Errorf("the newest backup of %s has the note %q, want %q", volume, got, want)
		}
	}
}

func (h host) wantRuns(want int) {
	h.T.Helper()
	if got := len(h.Runs()); got != want {
		h.T.Errorf("the repository has %d backups, want %d", got, want)
	}
}

// part returns the recorded status of a part.
func (h host) part(name string) offsite.Part {
	h.T.Helper()
	parts := h.Status().Parts
	i := slices.IndexFunc(parts, func(p offsite.Part) bool { return p.Name == name })
	if i < 0 {
		h.T.Fatalf("the status lacks %s: %+v", name, parts)
	}
	return parts[i]
}

func (h host) wantFailure(failure offsite.Failure, text string) {
	h.T.Helper()
	if !strings.Contains(failure.Message, text) {
		h.T.Errorf("got the failure %+v, want one with %q", failure, text)
	}
}

func TestRun(t *testing.T) {
	h := newHost(t)
	for _, mode := range []string{wellknown.BackupFrozen, wellknown.BackupLive, wellknown.BackupExclude} {
		h.AddClaim("shop/"+mode, "first")
		h.Annotate("shop/"+mode, wellknown.Backup, mode)
	}
	dir := h.AddHostDirectory("site", "first")
	h.Stop()

	result := h.mustRun(Config{Check: true})
	h.wantBackedUp("first", db, "shop/frozen", "shop/live", dir)
	h.wantBackedUp("", "shop/exclude")
	status := h.Status()
	if !result.Checked || status.Check.Succeeded.IsZero() || status.Retention.Succeeded.IsZero() || status.Succeeded.IsZero() {
		t.Errorf("got the status %+v, want the backup, its check and its retention to have succeeded", status)
	}
	if len(result.Prerequisites) == 0 {
		t.Error("the operator is not told what a restore needs")
	}
}

func TestRejectedRunStoresNothing(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(host)
		want    string
	}{
		"a restore of the node is unfinished": {
			func(h host) { testkit.WriteFile(h.T, h.Path(instance.UnfinishedRestore), "") }, "repeat the restore",
		},
		"the agent has exited": {func(h host) { h.Stop() }, "the agent has exited"},
		"the password is wrong": {
			func(h host) { testkit.WriteFile(h.T, h.Settings.Backups.PasswordFile, "wrong") }, restic.ErrPassword.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			test.prepare(h)
			_, err := h.run(Config{Scheduled: true})
			backuphost.WantError(t, err, test.want)
			if slices.Contains(h.ResticCalls(), "backup") {
				t.Error("data was uploaded")
			}
		})
	}
}

// A new, empty repository would end the problem, and hide that all earlier backups are lost.
func TestRepositoryIsNotCreated(t *testing.T) {
	moveTo := func(h host, dir string) { h.Configure(func(c *nodeconfig.Config) { c.Backups.Repository = dir }) }
	for name, test := range map[string]struct {
		prepare func(host)
		want    string
	}{
		"where one has been": {func(h host) {
			h.backUp()
			testkit.Must(h.T, os.RemoveAll(h.Settings.Backups.Repository))
		}, repository.ErrGone.Error()},
		"below the mount point of its disk": {func(h host) {
			h.backUp()
			disktest.Unmount(h.T, h.BackupDisk)
			moveTo(h, h.BackupDisk+"/new")
		}, "is not mounted"},
		"on the node's own disk": {func(h host) { moveTo(h, h.Disk+"/repository") }, repository.ErrOwnDisk.Error()},
		"without its parent":     {func(h host) { moveTo(h, h.BackupDisk+"/missing/repository") }, "mount its disk"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			test.prepare(h)
			_, err := h.run(Config{Scheduled: true})
			backuphost.WantError(t, err, test.want)
			h.wantFailure(h.Status().Failure, test.want)
			if exists(h.Settings.Backups.Repository) {
				t.Error("the repository was created")
			}
		})
	}
}

func TestOperatorCreatesRepositoryOnOwnDisk(t *testing.T) {
	h := newHost(t)
	template, dir := h.Settings.Backups.Repository, h.Disk+"/repository"
	h.Configure(func(c *nodeconfig.Config) { c.Backups.Repository = dir })
	// The copy has a cheap key, unlike the repository that restic would create.
	h.HookRestic(fmt.Sprintf(`if [ "$1" = init ]; then exec cp -R '%s' "$RESTIC_REPOSITORY"; fi`, template))
	steps := &backuphost.Steps{T: t}
	h.mustRun(Config{Progress: steps})
	steps.Want("would be lost along with it")
	h.wantBackedUp("first", db)
}

// TestFaultAtEveryCall fails each call of restic in turn, up to the removal of the previous backup.
func TestFaultAtEveryCall(t *testing.T) {
	t.Parallel()
	for name, effect := range map[string]string{"before its effect": ":", "after its effect": `restic "$@" >/dev/null`} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			h.backUp()
			previous := "first"
			for call, injected := 1, true; injected; call++ {
				note := fmt.Sprint("version ", call)
				h.WriteNote(note, db)
				h.HookRestic(fmt.Sprintf(`if [ "$(wc -l <"$dir/calls")" -eq %d ]; then %s; echo "Fatal: injected fault" >&2; exit 1; fi`, call, effect))
				isRepeated := false
				_, err := h.run(Config{Progress: h.at("trying again", func() { isRepeated = true })})
				calls := h.ResticCalls()
				injected = len(calls) >= call

				got := h.NoteIn(h.Runs()[0], db)
				if got != note && (err == nil || got != previous) {
					t.Fatalf("call %d of %q: the run has returned %v, and the newest backup has %q", call, calls, err, got)
				}
				previous = got
				status := h.Status()
				isReported := status.Failure.Message+status.Retention.Failure.Message != ""
				if (isReported || isRepeated) != injected {
					t.Errorf("call %d of %q: got the status %+v", call, calls, status)
				}
			}
			h.wantRuns(1)
		})
	}
}

func TestInterruptedRunLeavesNoBackup(t *testing.T) {
	h := newHost(t)
	h.backUp()
	before := h.Status()
	h.WriteNote("second", db)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if _, err := Run(ctx, Config{Instance: h.Instance, Progress: h.at("uploading the node's state", cancel)}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
	h.wantBackedUp("first", db)
	if after := h.Status(); !after.Succeeded.Equal(before.Succeeded) || after.Failure != before.Failure {
		t.Errorf("got the status %+v, want it unchanged", after)
	}
}

func TestRunSaysThatItWaitsForALock(t *testing.T) {
	h := newHost(t)
	h.backUp()
	testkit.WriteFile(t, h.Settings.Backups.Repository+"/locks/other", "") // Without a file, the node does not query restic.
	h.HookRestic(`case "$*" in
list*locks*) echo other; exit;;
cat*other*) echo '{"exclusive": true, "hostname": "laptop", "pid": 7}'; exit;;
esac`)

	steps := &backuphost.Steps{T: t}
	h.mustRun(Config{Progress: steps})
	steps.Want(`waiting for process 7 on the host "laptop", which has locked the repository`)
}

func TestScheduledRunPassesOverAPartOfAnotherRun(t *testing.T) {
	h := newHost(t)
	h.AddClaim(media, "first")
	h.backUp()
	lock, err := nodeaccess.AwaitLock(t.Context(), h.Instance, nodeaccess.PartLock("db"), unix.LOCK_EX, nil)
	testkit.Must(t, err)

	h.WriteNote("second", db, media)
	h.backUp()
	h.wantBackedUp("first", db)
	h.wantBackedUp("second", media)
	if h.part(db).Waiting.IsZero() {
		t.Error("the status does not show that the claim waits")
	}

	t.Log("an operator's run waits")
	h.mustRun(Config{Progress: h.at("waiting for the backup that is in progress", func() { _ = lock.Close() })})
	h.wantBackedUp("second", db)
}
