package fileperm

import (
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// aclFor1234 returns user::rwx, user:1234:r-x, group::---, mask::r-x, other::---. Its mode is 0750.
func aclFor1234(t *testing.T) []byte {
	t.Helper()
	acl, err := hex.DecodeString("02000000" + "01000700ffffffff" + "02000500d2040000" + "04000000ffffffff" + "10000500ffffffff" + "20000000ffffffff")
	testkit.Must(t, err)
	return acl
}

func wantPermissions(t *testing.T, path string, want Permissions) {
	t.Helper()
	info, err := os.Stat(path)
	testkit.Must(t, err)
	got, err := Read(path, info)
	testkit.Must(t, err)
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("permissions (-got +want):\n%s", diff)
	}
}

func TestRoundTrip(t *testing.T) {
	dir, acl := t.TempDir(), aclFor1234(t)
	want := Permissions{UID: os.Getuid(), GID: os.Getgid(), Mode: 0o3750, AccessACL: acl, DefaultACL: acl}
	testkit.Must(t, Set(dir, want))
	wantPermissions(t, dir, want)
}

func TestGroupGainsNothingWithoutACLs(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	testkit.Must(t, unix.Mount("ramfs", dir, "ramfs", 0, ""))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, 0)) })
	file := filepath.Join(dir, "key")
	testkit.Must(t, os.WriteFile(file, nil, 0o600))

	if err := Set(file, Permissions{UID: 101, GID: 102, Mode: 0o750, AccessACL: aclFor1234(t)}); !errors.Is(err, ErrNoACLs) {
		t.Errorf("got %v, want %v", err, ErrNoACLs)
	}
	wantPermissions(t, file, Permissions{UID: 101, GID: 102, Mode: 0o700})
}
