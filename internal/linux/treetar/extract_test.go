package treetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// sampleTree creates a tree whose directories have siblings, so that bsdtar returns to them. Its
// times are whole seconds, which every format can hold.
func sampleTree(t *testing.T, withAttributes bool) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range []string{"a/one", "a/two", "b/one", "b/two"} {
		must(t, os.MkdirAll(filepath.Join(dir, name), 0o750))
		must(t, os.WriteFile(filepath.Join(dir, name, "file"), []byte(name), 0o600))
	}
	must(t, os.Link(dir+"/a/one/file", dir+"/hard"), os.Symlink("a", dir+"/soft"), unix.Mkfifo(dir+"/fifo", 0o640))
	if withAttributes {
		// The IDs 1 and 4 have names on Debian, and 54321 has none. The mask restricts one entry.
		value := posixACL{
			{tagOwner, 7, noID},
			{tagUser, 7, 1},
			{tagUser, 4, 54321},
			{tagOwningGroup, 0, noID},
			{tagGroup, 4, 4},
			{tagMask, 6, noID},
			{tagOther, 0, noID},
		}.encode()
		must(t, unix.Setxattr(dir+"/hard", accessACL, value, 0), unix.Setxattr(dir+"/a/one", accessACL, value, 0))
		must(t, unix.Setxattr(dir+"/a", defaultACL, value, 0), unix.Setxattr(dir+"/b", defaultACL, value, 0))
		writeSparseFile(t, dir+"/holes", 4<<20, 1<<20)
	}
	must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		must(t, err)
		past := unix.NsecToTimeval(1e18)
		return unix.Lutimes(path, []unix.Timeval{past, past})
	}))
	return dir
}

func TestExtractFromRealPrograms(t *testing.T) {
	testenv.Need(t, "root", "tar", "bsdtar")
	plain, withACLs, withXattrs := sampleTree(t, false), sampleTree(t, true), sampleTree(t, true)
	must(t, unix.Setxattr(withXattrs+"/hard", "user.a b=%é", []byte("\x00\xff\n"), 0), unix.Setxattr(withXattrs+"/b", "user.empty", nil, 0))
	for command, source := range map[string]string{
		"tar .":                                     plain,
		"tar --format=ustar .":                      plain,
		"tar --label=monday .":                      plain,
		"tar --incremental .":                       plain,
		"tar . ./a ./hard ./soft":                   plain,
		"tar -S --acls .":                           withACLs,
		"tar -S --acls --xattrs --numeric-owner .":  withXattrs,
		"bsdtar --format=ustar .":                   plain,
		"bsdtar --format=gnutar .":                  plain,
		"bsdtar . ./a ./hard ./soft":                plain,
		"bsdtar .":                                  withXattrs,
		"bsdtar --numeric-owner .":                  withXattrs,
		"bsdtar --options=xattrheader=LIBARCHIVE .": withXattrs,
		"bsdtar --options=xattrheader=SCHILY .":     withXattrs,
	} {
		t.Run(command, func(t *testing.T) {
			words := strings.Fields(command)
			cmd := exec.CommandContext(t.Context(), words[0], append([]string{"-cf", "-"}, words[1:]...)...)
			cmd.Dir = source
			cmd.Stderr = t.Output()
			stream, err := cmd.Output()
			must(t, err)

			target := t.TempDir()
			must(t, extractExactly(t, bytes.NewReader(stream), target))
			if diff := cmp.Diff(describe(t, target), describe(t, source)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestExtractLetsTheLaterEntryWin(t *testing.T) {
	other := tar.Header{Name: "other"}
	entries := map[string][]tar.Header{
		"file":           {{Name: "name"}},
		"directory":      {{Typeflag: tar.TypeDir, Name: "name/"}, {Name: "name/child"}},
		"link to a file": {{Typeflag: tar.TypeSymlink, Name: "name", Linkname: "../beside/file"}},
		"link to a tree": {{Typeflag: tar.TypeSymlink, Name: "name", Linkname: "../beside"}},
		"hard link":      {{Typeflag: tar.TypeLink, Name: "name", Linkname: "other"}},
		"FIFO":           {{Typeflag: tar.TypeFifo, Name: "name"}},
	}
	extract := func(t *testing.T, headers ...[]tar.Header) map[string]string {
		t.Helper()
		all := []tar.Header{{Typeflag: tar.TypeDir, Name: "."}, other}
		for _, more := range headers {
			all = append(all, more...)
		}
		stream := streamOf(all...)
		must(t, extractBeside(t, stream))
		target := t.TempDir()
		must(t, extractExactly(t, bytes.NewReader(stream), target))
		return describe(t, target)
	}
	for earlierName, earlier := range entries {
		for laterName, later := range entries {
			t.Run(laterName+" over "+earlierName, func(t *testing.T) {
				if diff := cmp.Diff(extract(t, earlier, later), extract(t, later)); diff != "" {
					t.Error(diff)
				}
			})
		}
	}
}

// extractFiles extracts empty files with the given headers.
func extractFiles(t *testing.T, dir string, headers ...tar.Header) ([]string, error) {
	t.Helper()
	var stream bytes.Buffer
	w := tar.NewWriter(&stream)
	for _, h := range headers {
		h.ModTime = time.Unix(1e9, 0)
		must(t, w.WriteHeader(&h))
	}
	must(t, w.Close())
	return Extract(t.Context(), tar.NewReader(&stream), dir, noProgress)
}

func checkMode(t *testing.T, path string, want uint32) {
	t.Helper()
	var stat unix.Stat_t
	must(t, unix.Stat(path, &stat))
	if got := stat.Mode & 0o7777; got != want {
		t.Errorf("%s: got mode %o, want %o", filepath.Base(path), got, want)
	}
}

func TestExtractOnAFilesystemWithoutAttributes(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	disktest.Mount(t, "ramfs", dir, "ramfs")
	binary := posixACL{{tagOwner, 6, noID}, {tagUser, 6, 5}, {tagOwningGroup, 0, noID}, {tagMask, 6, noID}, {tagOther, 0, noID}}.encode()
	warnings, err := extractFiles(t, dir,
		tar.Header{Name: "text", Mode: 0o660, PAXRecords: map[string]string{accessACLRecord: "user::rw-,user:5:rw-,group::r--,mask::rw-,other::---"}},
		tar.Header{Name: "binary", Mode: 0o660, PAXRecords: map[string]string{xattrPrefix + accessACL: string(binary)}},
		tar.Header{Name: "invalid", Mode: 0o660, PAXRecords: map[string]string{accessACLRecord: "nonsense"}},
		tar.Header{Name: "trivial", Mode: 0o660, PAXRecords: map[string]string{accessACLRecord: "user::rw-,group::rw-,other::---"}},
		tar.Header{Name: "x\n", PAXRecords: map[string]string{xattrPrefix + "user.a": "1", xattrPrefix + "user.b": "2"}},
	)
	must(t, err)
	want := []string{
		`cannot restore extended attributes of "x\n": set "user.a": operation not supported`,
		`cannot restore the ACL of 3 files, the first of which is "text": set "system.posix_acl_access": operation not supported`,
	}
	if diff := cmp.Diff(warnings, want); diff != "" {
		t.Error(diff)
	}
	for name, mode := range map[string]uint32{"text": 0o640, "binary": 0o600, "invalid": 0o600, "trivial": 0o660} {
		checkMode(t, filepath.Join(dir, name), mode)
	}
}

func TestExtractResolvesNamesInACLs(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	text := "user::rw-\nuser:only-in-archive:r--\nuser:nowhere:rw-\ngroup::---\ngroup:root:r--\nmask::rw-\nother::---\n"
	warnings, err := extractFiles(t, dir,
		tar.Header{Name: "owned", Uname: "only-in-archive", Uid: 999},
		tar.Header{Name: "shared", Mode: 0o660, PAXRecords: map[string]string{accessACLRecord: text}},
	)
	must(t, err)
	if len(warnings) != 1 || !strings.Contains(warnings[0], `unknown user or group "nowhere"`) {
		t.Errorf("got %q, want a warning about the unknown user", warnings)
	}
	got, err := readXattrs(dir + "/shared")
	must(t, err)
	want := posixACL{{tagOwner, 6, noID}, {tagUser, 4, 999}, {tagOwningGroup, 0, noID}, {tagGroup, 4, 0}, {tagMask, 6, noID}, {tagOther, 0, noID}}
	if diff := cmp.Diff([]byte(got[xattrPrefix+accessACL]), want.encode()); diff != "" {
		t.Error(diff)
	}
}

func TestExtractWithoutPermissionToChangeOwners(t *testing.T) {
	dir := t.TempDir()
	// The thread loses its capabilities, and ends with the test because it remains locked.
	runtime.LockOSThread()
	var none [2]unix.CapUserData
	must(t, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]))

	warnings, err := extractFiles(t, dir, tar.Header{Name: "program", Uid: 54321, Mode: 0o6755})
	must(t, err)
	if len(warnings) != 1 || !strings.HasPrefix(warnings[0], `cannot restore the owner of "program"`) {
		t.Errorf("got %q, want a warning about the owner", warnings)
	}
	checkMode(t, dir+"/program", 0o755)
}

// ext4 returns ENOSPC both when it is full and for an attribute that exceeds a block.
func TestExtractTellsALargeAttributeFromAFullDisk(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	disk, device := t.TempDir(), testenv.LoopDevice(t, 16<<20)
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, disk, "ext4")
	must(t, os.Mkdir(disk+"/large", 0o755), os.Mkdir(disk+"/full", 0o755))
	withAttribute := func(size int) tar.Header {
		return tar.Header{Name: fmt.Sprint(size), PAXRecords: map[string]string{xattrPrefix + "user.a": strings.Repeat("x", size)}}
	}

	if warnings, err := extractFiles(t, disk+"/large", withAttribute(20_000)); len(warnings) != 1 || err != nil {
		t.Errorf("a large attribute: got %q, %v; want one warning", warnings, err)
	}

	disktest.Fill(t, disk+"/filler")
	var headers []tar.Header
	for i := range 20 { // Each needs a block, of which a few may be left.
		headers = append(headers, withAttribute(800+i))
	}
	if warnings, err := extractFiles(t, disk+"/full", headers...); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a full disk: got %q, %v; want %v", warnings, err, unix.ENOSPC)
	}
}
