package cleaner

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// acl is a POSIX ACL, in its xattr encoding, that gives full access to user 1234.
const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00\xff\xff\xff\xff" + "\x02\x00\x07\x00\xd2\x04\x00\x00" +
	"\x04\x00\x05\x00\xff\xff\xff\xff" + "\x10\x00\x07\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

func rootOf(t *testing.T, path string) *diskprobe.RootAttributes {
	t.Helper()
	dir, err := os.Open(path)
	testkit.Must(t, err)
	defer dir.Close()
	root, err := diskprobe.ReadRoot(dir)
	testkit.Must(t, err)
	return root
}

func TestRootIsRestored(t *testing.T) {
	for fsType, size := range map[string]int64{"ext4": 16 * mib, "xfs": 300 * mib, "btrfs": 128 * mib} {
		t.Run(fsType, func(t *testing.T) {
			d, dir := inMemory(t, "tmpfs", size), t.TempDir()
			disktest.Mkfs(t, fsType, d.Path)
			disktest.Mount(t, d.Path, dir, fsType)
			onlyOwnerAndMode := rootOf(t, dir)
			onlyOwnerAndMode.UID, onlyOwnerAndMode.GID, onlyOwnerAndMode.Mode = 1234, 5678, 0o3770
			testkit.Must(t, os.Chown(dir, 1000, 1000))
			testkit.Must(t, unix.Chmod(dir, 0o770))
			testkit.Must(t, unix.Setxattr(dir, "user.operator", []byte("rack 4"), 0))
			recorded := rootOf(t, dir)

			for _, tc := range []struct {
				name       string
				spec       Spec
				root, want *diskprobe.RootAttributes
			}{
				{"built-in", Spec{}, recorded, recorded},
				{"command", shell(`rm "$LOCAL_PV_FILESYSTEM/file"`), recorded, recorded},
				{"nothing recorded", Spec{}, nil, onlyOwnerAndMode},
			} {
				soil(t, dir+"/file", 64)
				testkit.Must(t, os.Chown(dir, 1234, 5678))
				testkit.Must(t, unix.Chmod(dir, 0o3700))
				testkit.Must(t, os.Chtimes(dir, time.Unix(1234, 0), time.Unix(1234, 0)))
				testkit.Must(t, os.MkdirAll(dir+"/lost+found", 0o700))
				testkit.Must(t, unix.Setxattr(dir+"/lost+found", "user.note", []byte(secret), 0))
				for name, value := range map[string]string{
					"user.operator": secret, "user.empty": "", "trusted.note": secret, "security.note": secret,
					"system.posix_acl_access": acl, "system.posix_acl_default": acl,
				} {
					testkit.Must(t, unix.Setxattr(dir, name, []byte(value), 0))
				}
				disktest.Run(t, "chattr", "+dA", dir)

				req := request(t, dir, tc.spec)
				req.Root = tc.root
				_, err := newCleaner().Clean(t.Context(), req)
				testkit.Must(t, err)
				if diff := cmp.Diff(rootOf(t, dir), tc.want); diff != "" {
					t.Errorf("%s (-got +want):\n%s", tc.name, diff)
				}
				var stat unix.Stat_t
				testkit.Must(t, unix.Stat(dir, &stat))
				switch left, _ := os.ReadDir(dir); {
				case len(left) > 0:
					t.Errorf("%s: %v is left", tc.name, left)
				case stat.Atim.Sec == 1234:
					t.Errorf("%s: the access time was not reset", tc.name)
				case stat.Mtim.Sec == 1234:
					t.Errorf("%s: the modification time was not reset", tc.name)
				}
			}
		})
	}
}

func TestResetRootDeletesNoFiles(t *testing.T) {
	dir := t.TempDir()
	disktest.Tmpfs(t, dir)
	testkit.Must(t, os.Mkdir(dir+"/lost+found", 0o700))
	soil(t, dir+"/lost+found/file", 64)
	if err := newCleaner().ResetRoot(t.Context(), request(t, dir, Spec{})); !errors.Is(err, ErrNotClean) || !holdsSecret(t, dir+"/lost+found/file") {
		t.Errorf("got %v, want %v and the file", err, ErrNotClean)
	}
}
