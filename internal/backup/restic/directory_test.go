//go:build full

package restic

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestStartsForDirectory counts the starts of restic, and compares the client's list with restic's own.
func TestStartsForDirectory(t *testing.T) {
	testenv.Need(t, "root")
	ctx, dir := t.Context(), t.TempDir()
	cfg := Config{Binary: filepath.Join(testenv.RuntimeDir(t), "restic"), Repository: dir + "/repository", PasswordFile: dir + "/password"}
	testkit.WriteFile(t, cfg.PasswordFile, "secret")
	other, err := New(cfg)
	testkit.Must(t, err)
	testkit.Must(t, other.Init(ctx))

	testkit.Must(t, os.WriteFile(dir+"/counter", fmt.Appendf(nil, "#!/bin/sh\necho $1 >>\"$0.log\"; exec '%s' \"$@\"", cfg.Binary), 0o700))
	cfg.Binary = dir + "/counter"
	cfg.Dir = cfg.Repository
	client, err := New(cfg)
	testkit.Must(t, err)

	wantStarts := func(step, want string) {
		t.Helper()
		log, _ := os.ReadFile(dir + "/counter.log") // It does not exist before the first start.
		if got := strings.Join(strings.Fields(string(log)), " "); got != want {
			t.Errorf("%s: got the commands %q, want %q", step, got, want)
		}
		testkit.WriteFile(t, dir+"/counter.log", "")
	}
	compareLists := func(wantCount int) {
		t.Helper()
		got, _, errGot := client.Snapshots(ctx, "a")
		want, _, errWant := other.Snapshots(ctx, "a")
		testkit.Must(t, errors.Join(errGot, errWant))
		if diff := cmp.Diff(got, want); diff != "" || len(got) != wantCount {
			t.Errorf("got %d snapshots, want %d (-got +restic):\n%s", len(got), wantCount, diff)
		}
	}
	storeFile := func(c *Client) Stored {
		t.Helper()
		file, err := os.Open(cfg.PasswordFile)
		testkit.Must(t, err)
		defer file.Close()
		stored, err := c.Backup(ctx, Backup{Path: "/holdfast/file", File: file, Host: "node", Tags: []string{"a", "b=c"}})
		testkit.Must(t, err)
		return stored
	}
	removeStaleLocks := func() {
		t.Helper()
		_, err := client.RemoveStaleLocks(ctx)
		testkit.Must(t, err)
	}

	compareLists(0)
	removeStaleLocks()
	wantStarts("opening", "snapshots")

	first := storeFile(client)
	files := t.TempDir()
	testkit.WriteFile(t, files+"/omitted/file", "x")
	testkit.WriteFile(t, files+"/file", "x")
	fd, err := unix.OpenTree(unix.AT_FDCWD, files, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	testkit.Must(t, err)
	mount := os.NewFile(uintptr(fd), files)
	defer mount.Close()
	_, err = client.Backup(ctx, Backup{Path: "/holdfast/dir", DraftDir: "/holdfast/drafts", Mount: mount, Host: "node", Tags: []string{"a"}, Omit: []string{"omitted"}})
	testkit.Must(t, err)
	compareLists(2)
	wantStarts("after its own backups", "backup backup")

	testkit.Must(t, os.Remove(filepath.Join(cfg.Dir, "snapshots", first.Snapshot)))
	compareLists(1)
	wantStarts("after a removal", "")

	storeFile(other)
	compareLists(2)
	wantStarts("after another client's backup", "snapshots")

	testkit.WriteFile(t, cfg.Dir+"/locks/unknown", "")
	removeStaleLocks()
	wantStarts("with a file among the locks", "list")

	testkit.Must(t, os.Rename(cfg.Dir, dir+"/gone"))
	if _, _, err := client.Snapshots(ctx, "a"); !errors.Is(err, ErrNoRepository) {
		t.Errorf("without the directory: got %v, want %v", err, ErrNoRepository)
	}
}
