package backuphost

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// emptyRepository is what "restic init" creates, except that the scrypt parameters of its key are N=16, r=1 and
// p=1. With those that restic chooses, each of its starts takes half a second of CPU.
//
//go:embed repository
var emptyRepository embed.FS

const password = "correct horse"

// programs takes the place of the bundled runtime's directory. It is on the tmpfs that Main has mounted.
const programs = "/run/programs"

const (
	realRestic = programs + "/real-restic"
	// resticScript keeps its files next to the password file, which differs for each Host.
	resticScript = `#!/bin/sh
dir=${RESTIC_PASSWORD_FILE%/*}
restic() { ` + realRestic + ` "$@"; }
echo "$1" >>"$dir/calls"
. "$dir/hook"
exec ` + realRestic + ` "$@"
`
	// ctrScript serves "ctr --address A --namespace N images export --local FILE NAME...".
	ctrScript = `#!/bin/sh
file=$8
shift 8
printf %s "$*" >"$file"
`
)

// wrapOnce guards the environment of the process, which parallel tests share.
var wrapOnce sync.Once

func wrapPrograms(t *testing.T) {
	t.Helper()
	wrapOnce.Do(func() {
		bundled := testenv.RuntimeDir(t)
		testkit.Must(t, os.MkdirAll(programs, 0o755))
		testkit.Must(t, os.Symlink(bundled+"/containerd", programs+"/containerd")) // testenv looks for it.
		testkit.Must(t, os.Symlink(bundled+"/restic", realRestic))
		testkit.Must(t, os.WriteFile(programs+"/restic", []byte(resticScript), 0o755))
		testkit.Must(t, os.WriteFile(programs+"/ctr", []byte(ctrScript), 0o755))
		testkit.Must(t, os.Setenv("HOLDFAST_RUNTIME_DIR", programs)) //nolint:usetesting // it is for all tests
	})
}

// createRepository also configures the node. dir receives the password and the files of resticScript.
func (h *Host) createRepository(dir string) {
	h.T.Helper()
	testkit.Must(h.T, os.CopyFS(h.BackupDisk, emptyRepository))
	repository := h.BackupDisk + "/repository"
	for _, name := range []string{"data", "index", "locks", "snapshots"} {
		testkit.Must(h.T, os.Mkdir(filepath.Join(repository, name), 0o700))
	}
	testkit.WriteFile(h.T, dir+"/password", password)
	h.Configure(func(c *nodeconfig.Config) {
		c.Backups = nodeconfig.Backups{Repository: repository, PasswordFile: dir + "/password"}
	})
	h.HookRestic("")

	// The maintenance is not due, so that only the tests of the maintenance wait for it.
	h.EditStatus(func(s *offsite.Status) {
		s.Check.Attempted = time.Now()
		s.Retention.Attempted = time.Now()
	})
}

// ResizeDisk changes the size of a tmpfs, such as Disk or BackupDisk.
func (h *Host) ResizeDisk(dir string, bytes int64) {
	h.T.Helper()
	testkit.Must(h.T, unix.Mount("", dir, "", unix.MS_REMOUNT, fmt.Sprint("size=", bytes)))
}

// LeaveFree shrinks a tmpfs until it has only that many bytes free.
func (h *Host) LeaveFree(dir string, bytes int64) {
	h.T.Helper()
	var stat unix.Statfs_t
	testkit.Must(h.T, unix.Statfs(dir, &stat))
	h.ResizeDisk(dir, int64(stat.Blocks-stat.Bfree)*stat.Bsize+bytes)
}

// Status returns what the node has recorded of its scheduled backups.
func (h *Host) Status() offsite.Status {
	return offsite.LoadStatus(h.Instance, h.Settings.Backups.Repository)
}

// Failures returns the recorded failures of the parts of the last backup.
func (h *Host) Failures() (err error) {
	for _, part := range h.Status().Parts {
		if part.Failure.Message != "" {
			err = errors.Join(err, fmt.Errorf("%s: %s", part.Name, part.Failure.Message))
		}
	}
	return err
}

// EditStatus changes what Status returns.
func (h *Host) EditStatus(change func(*offsite.Status)) {
	h.T.Helper()
	status := h.Status()
	change(&status)
	testkit.Must(h.T, status.Save(h.Instance))
}

func (h *Host) resticFile(name string) string {
	return filepath.Join(filepath.Dir(h.Settings.Backups.PasswordFile), name)
}

// HookRestic makes a shell run script before each of the node's calls of restic, with the arguments of that call.
// If the script exits, that is the result of the call. It can run the real program as "restic". The file
// "$dir/calls" has a line with the subcommand of each call since HookRestic, up to the present one.
func (h *Host) HookRestic(script string) {
	h.T.Helper()
	testkit.WriteFile(h.T, h.resticFile("hook"), script)
	testkit.WriteFile(h.T, h.resticFile("calls"), "")
}

// FailRestic makes restic fail without an effect, if its arguments match a pattern of the shell.
func (h *Host) FailRestic(pattern string, exitCode int, message string) {
	h.T.Helper()
	h.HookRestic(fmt.Sprintf(`case "$*" in %s) echo %s >&2; exit %d; esac`, pattern, shellword.Quote(message), exitCode))
}

// ResticCalls returns the subcommands that the node has called since HookRestic.
func (h *Host) ResticCalls() []string {
	h.T.Helper()
	data, err := os.ReadFile(h.resticFile("calls"))
	testkit.Must(h.T, err)
	return strings.Fields(string(data))
}

// Restic runs restic on the repository, as an operator does, and returns its output.
func (h *Host) Restic(args ...string) string {
	h.T.Helper()
	backups := h.Settings.Backups
	cmd := exec.CommandContext(h.T.Context(), realRestic, append(args, "--no-cache", "--repo", backups.Repository, "--password-file", backups.PasswordFile)...)
	cmd.Dir = h.Disk // Some repairs leave copies there.
	cmd.Stderr = h.T.Output()
	out, err := cmd.Output()
	testkit.Must(h.T, err)
	return string(out)
}

// Runs returns the node's backups in the repository, the newest first.
func (h *Host) Runs() []catalog.Run {
	h.T.Helper()
	backups := h.Settings.Backups
	client, err := restic.New(restic.Config{Binary: realRestic, Repository: backups.Repository, PasswordFile: backups.PasswordFile})
	testkit.Must(h.T, err)
	snapshots, _, err := client.Snapshots(h.T.Context(), catalog.Tag)
	testkit.Must(h.T, err)
	return catalog.New(snapshots).Runs(h.ID)
}

// NoteIn returns the note that a backup has of a volume, or "" if the backup lacks that volume.
func (h *Host) NoteIn(run catalog.Run, volume string) string {
	h.T.Helper()
	part, ok := run.Part(volume)
	if !ok {
		return ""
	}
	return h.Restic("dump", "--no-lock", part.Snapshot, catalog.VolumePath(volume)+"/note")
}

// LargestPack returns the file of the repository that has the data of [Host.WriteBulk].
func (h *Host) LargestPack() string {
	h.T.Helper()
	packs, err := filepath.Glob(h.Settings.Backups.Repository + "/data/*/*")
	testkit.Must(h.T, err)
	stat := func(file string) fs.FileInfo {
		info, err := os.Stat(file)
		testkit.Must(h.T, err)
		return info
	}
	return slices.MaxFunc(packs, func(a, b string) int { return cmp.Compare(stat(a).Size(), stat(b).Size()) })
}

// FlipBit damages the middle of a file.
func FlipBit(t *testing.T, file string) {
	t.Helper()
	data, err := os.ReadFile(file)
	testkit.Must(t, err)
	data[len(data)/2] ^= 1
	testkit.Must(t, os.WriteFile(file, data, 0o600))
}
