package treetar

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	for _, err := range errs {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func noProgress(int64) {}

// extractExactly is Extract for a stream that must cause no warning.
func extractExactly(t *testing.T, stream io.Reader, dir string) error {
	t.Helper()
	warnings, err := Extract(t.Context(), tar.NewReader(stream), dir, noProgress)
	for _, warning := range warnings {
		t.Errorf("warning: %s", warning)
	}
	return err
}

// writeSparseFile writes a block of data at each offset of a file of that size.
func writeSparseFile(t *testing.T, path string, size int64, offsets ...int64) {
	t.Helper()
	f, err := os.Create(path)
	must(t, err)
	for _, offset := range offsets {
		_, err := f.WriteAt(bytes.Repeat([]byte{'x'}, int(min(holeSize, size-offset))), offset)
		must(t, err)
	}
	must(t, f.Truncate(size), f.Close())
}

// acl encodes an ACL that lets the user 1234 read.
func acl() []byte {
	data := binary.LittleEndian.AppendUint32(nil, 2)
	for _, tag := range []uint16{0x01, 0x02, 0x04, 0x10, 0x20} { // owner, user, group, mask, others
		data = binary.LittleEndian.AppendUint16(data, tag)
		data = binary.LittleEndian.AppendUint16(data, 5)
		data = binary.LittleEndian.AppendUint32(data, 1234)
	}
	return data
}

// fillWithEverything creates every kind of file and attribute in dir. It needs root.
func fillWithEverything(t *testing.T, dir string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(dir, name) }
	long := "sub/" + strings.Repeat("long name ", 20) + "\xff\n"
	netRaw := []byte{1, 0, 0, 2, 0, 0x20, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}
	must(t,
		os.MkdirAll(at("sub/deep/empty"), 0o750),
		os.WriteFile(at("sub/deep/program"), bytes.Repeat([]byte("code"), 100_000), 0o755),
		os.Chown(at("sub/deep/program"), 3_000_000, 70),
		unix.Chmod(at("sub/deep/program"), 0o6755),
		unix.Setxattr(at("sub/deep/program"), "security.capability", netRaw, 0),
		os.Link(at("sub/deep/program"), at("second name")),
		os.Link(at("sub/deep/program"), at("sub/third")),
		os.WriteFile(at(long), nil, 0),
		unix.Setxattr(at(long), "user.a=b%3D", []byte("\x00binary\n"), 0),
		os.Symlink("/etc/passwd", at("link")),
		os.Lchown(at("link"), 5, 6),
		unix.Mkfifo(at("fifo"), 0o640),
		unix.Mknod(at("whiteout"), unix.S_IFCHR, 0),
		unix.Setxattr(at("sub"), defaultACL, acl(), 0),
		unix.Setxattr(at("sub/deep"), accessACL, acl(), 0),
		os.Chown(dir, 999, 999),
		unix.Chmod(dir, 0o2700),
	)
	writeSparseFile(t, at("holes"), 8<<20, 1<<20, 2<<20)
	writeSparseFile(t, at("sub/"+standInPrefix+"major=1"), 4<<20+100, 0, 4<<20)
	writeSparseFile(t, at("only a hole"), 4<<20)
	must(t, unix.Setxattr(at("holes"), "user.note", []byte("sparse"), 0), os.Chtimes(at("sub"), time.Time{}, time.Unix(1e9, 123)))
}

// describe returns everything about a tree that must survive, by path.
func describe(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	must(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		must(t, err)
		var s unix.Stat_t
		must(t, unix.Lstat(path, &s))
		xattrs, err := readXattrs(path)
		must(t, err)
		target, _ := os.Readlink(path)
		text := fmt.Sprintf("%o %d:%d %d %v %q %q", s.Mode, s.Uid, s.Gid, s.Rdev, s.Mtim, target, xattrs)
		if d.Type().IsRegular() {
			data, err := os.ReadFile(path)
			must(t, err)
			text += fmt.Sprintf(" %d links, sparse=%t, %x", s.Nlink, s.Blocks*512 < s.Size/2, sha256.Sum256(data))
		}
		out[strings.TrimPrefix(path, dir)] = text
		return nil
	}))
	return out
}

func archive(t *testing.T, dir string) *bytes.Buffer {
	t.Helper()
	var stream bytes.Buffer
	w := NewWriter(&stream, noProgress)
	must(t, w.WriteTree(t.Context(), Tree{Dir: dir}, "."), w.Close())
	return &stream
}

func TestEverythingSurvives(t *testing.T) {
	testenv.Need(t, "root", "loop", "mkfs.xfs", "tar")
	disk := t.TempDir()
	device := testenv.LoopDevice(t, 320<<20)
	disktest.Mkfs(t, "xfs", device)
	disktest.Mount(t, device, disk, "xfs")
	source := filepath.Join(disk, "source")
	must(t, os.Mkdir(source, 0o755))
	fillWithEverything(t, source)
	want := describe(t, source)
	if size := archive(t, source).Len(); size > 1<<20 {
		t.Errorf("the stream has %d bytes: it includes holes, or the content of hard links", size)
	}
	gnuTar := func(args ...string) *exec.Cmd {
		return exec.Command("tar", append([]string{"--xattrs", "--xattrs-include=*", "--numeric-owner"}, args...)...)
	}
	for name, copyTo := range map[string]func(dir string) error{
		"stream": func(dir string) error {
			return extractExactly(t, archive(t, source), dir)
		},
		"clone": func(dir string) error { return Clone(t.Context(), Tree{Dir: source}, dir, func() {}) },
		"copy": func(dir string) error {
			warnings, err := Copy(t.Context(), Tree{Dir: source}, dir, noProgress)
			if len(warnings) > 0 {
				t.Errorf("got the warnings %q", warnings)
			}
			return err
		},
		"stage": func(dir string) error {
			must(t, os.WriteFile(filepath.Join(dir, "old"), nil, 0o600), unix.Setxattr(dir, defaultACL, acl(), 0))
			stage, err := NewStage(Tree{Dir: dir}, testID)
			must(t, err, extractExactly(t, archive(t, source), stage.Dir()))
			return stage.Commit(noRescue)
		},
		"to GNU tar": func(dir string) error {
			cmd := gnuTar("-xpC", dir)
			cmd.Stdin, cmd.Stderr = archive(t, source), t.Output()
			return cmd.Run()
		},
		"from GNU tar": func(dir string) error {
			stream, err := gnuTar("--format=posix", "-cSC", source, ".").Output()
			must(t, err)
			return extractExactly(t, bytes.NewReader(stream), dir)
		},
	} {
		dir := filepath.Join(disk, name)
		must(t, os.Mkdir(dir, 0o755), copyTo(dir))
		if diff := cmp.Diff(describe(t, dir), want); diff != "" {
			t.Errorf("%s:\n%s", name, diff)
		}
	}
}

func TestOtherMountsAreLeftOut(t *testing.T) {
	testenv.Need(t, "root")
	source, target := t.TempDir(), t.TempDir()
	mount := filepath.Join(source, "mount")
	must(t, os.Mkdir(mount, 0o755))
	disktest.Tmpfs(t, mount)
	must(t, os.WriteFile(filepath.Join(mount, "file"), nil, 0o600), extractExactly(t, archive(t, source), target))
	if entries, err := os.ReadDir(filepath.Join(target, "mount")); err != nil || len(entries) > 0 {
		t.Errorf("got %v, %v; want an empty directory", entries, err)
	}
}

func TestRandomHoles(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	source, target := t.TempDir(), t.TempDir()
	for i := range 30 {
		size := 1 + random.Int64N(1<<20)
		offsets := make([]int64, random.IntN(8))
		for j := range offsets {
			offsets[j] = random.Int64N(size)
		}
		writeSparseFile(t, filepath.Join(source, fmt.Sprint(i)), size, offsets...)
	}
	must(t, extractExactly(t, archive(t, source), target))
	for i := range 30 {
		want, errWant := os.ReadFile(filepath.Join(source, fmt.Sprint(i)))
		got, errGot := os.ReadFile(filepath.Join(target, fmt.Sprint(i)))
		if must(t, errWant, errGot); !bytes.Equal(got, want) {
			t.Errorf("file %d differs", i)
		}
	}
}

func streamOf(headers ...tar.Header) []byte {
	var stream bytes.Buffer
	w := tar.NewWriter(&stream)
	for _, h := range headers {
		h.Uid, h.Gid, h.Mode = os.Getuid(), os.Getgid(), 0o700
		_ = w.WriteHeader(&h) // the tests notice a missing entry
	}
	_ = w.Close()
	return stream.Bytes()
}

// escapes returns streams that try to change the directory beside the target, or its file.
func escapes() map[string][]byte {
	link := tar.Header{Typeflag: tar.TypeSymlink, Name: "link", Linkname: "../beside"}
	return map[string][]byte{
		"parent directory":         streamOf(tar.Header{Name: "../beside/new"}),
		"through a link":           streamOf(link, tar.Header{Name: "link/new"}),
		"hard link":                streamOf(tar.Header{Typeflag: tar.TypeLink, Name: "a", Linkname: "../beside/file"}),
		"hard link through a link": streamOf(link, tar.Header{Typeflag: tar.TypeLink, Name: "a", Linkname: "link/file"}),
	}
}

// extractBeside extracts a stream, and fails the test if a neighbouring directory changes.
func extractBeside(t *testing.T, stream []byte) error {
	outer := t.TempDir()
	target, beside := filepath.Join(outer, "target"), filepath.Join(outer, "beside")
	must(t, os.Mkdir(target, 0o755), os.Mkdir(beside, 0o755), os.WriteFile(filepath.Join(beside, "file"), []byte("data"), 0o644))
	before := describe(t, beside)
	_, err := Extract(t.Context(), tar.NewReader(bytes.NewReader(stream)), target, noProgress)
	if diff := cmp.Diff(describe(t, beside), before); diff != "" {
		t.Error(diff)
	}
	return err
}

func TestExtractStaysInside(t *testing.T) {
	for name, stream := range escapes() {
		if err := extractBeside(t, stream); err == nil {
			t.Errorf("%s: got no error", name)
		}
	}
}

func FuzzExtract(f *testing.F) {
	for _, stream := range escapes() {
		f.Add(stream)
	}
	f.Fuzz(func(t *testing.T, stream []byte) { _ = extractBeside(t, stream) })
}
