package diskusage

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// openFile creates a file of 64 KiB and returns it with its inode number.
func openFile(t *testing.T, path string) (*os.File, uint64) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	var s unix.Stat_t
	_, err = f.Write(bytes.Repeat([]byte("x"), 64<<10))
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Fstat(int(f.Fd()), &s); err != nil {
		t.Fatal(err)
	}
	return f, s.Ino
}

// isListed reports whether DeletedFiles finds a file of openFile in this process.
func isListed(t *testing.T, inode uint64) bool {
	t.Helper()
	files := DeletedFiles(t.Context(), os.Getpid())
	return slices.ContainsFunc(files, func(f DeletedFile) bool { return f.ID.inode == inode && f.Bytes > 0 && f.Mount.Type != "" })
}

func TestDeletedFiles(t *testing.T) {
	dir := t.TempDir()
	deleted, deletedInode := openFile(t, filepath.Join(dir, "deleted"))
	linked, linkedInode := openFile(t, filepath.Join(dir, "linked"))
	_, namedInode := openFile(t, filepath.Join(dir, "named (deleted)"))
	if err := os.Remove(deleted.Name()); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(linked.Name(), filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(linked.Name()); err != nil {
		t.Fatal(err)
	}
	if got := [3]bool{isListed(t, deletedInode), isListed(t, linkedInode), isListed(t, namedInode)}; got != [3]bool{true} {
		t.Errorf("listed: deleted %v, with another link %v, with a misleading name %v", got[0], got[1], got[2])
	}
}

func TestDeletedFileThatIsOnlyMapped(t *testing.T) {
	testenv.Need(t, "root") // for /proc/PID/map_files
	f, inode := openFile(t, filepath.Join(t.TempDir(), "mapped"))
	mapping, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(f.Name()); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	mapped := isListed(t, inode)
	if err := unix.Munmap(mapping); err != nil {
		t.Fatal(err)
	}
	if unmapped := isListed(t, inode); !mapped || unmapped {
		t.Errorf("listed while mapped: %v; afterwards: %v", mapped, unmapped)
	}
}

func FuzzDeletedMappings(f *testing.F) {
	f.Add("00400000-00452000 r-xp 00000000 08:02 173521 /a b (deleted)\n../..-1 x (deleted)\n")
	valid := regexp.MustCompile(`^(0|[1-9a-f][0-9a-f]*)-(0|[1-9a-f][0-9a-f]*)$`)
	f.Fuzz(func(t *testing.T, maps string) {
		for name := range deletedMappings(t.Context(), strings.NewReader(maps)) {
			if !valid.MatchString(name) {
				t.Errorf("%q is no name in map_files", name)
			}
		}
	})
}

func TestLongLineOfMapsIsClipped(t *testing.T) {
	const head, bufferSize = "01-02 r--p 0 08:02 1 /", 4096
	forged := head + strings.Repeat("x", bufferSize-len(head)) + "a-b (deleted)\n"
	maps := forged + "03-04 r--p 0 08:02 2 /kept\n05-06 r--p 0 08:02 3 /a (deleted)\n"
	if got := slices.Collect(deletedMappings(t.Context(), strings.NewReader(maps))); !slices.Equal(got, []string{"1-2", "5-6"}) {
		t.Errorf("got %q", got)
	}
}

// fakeProcess returns a directory like /proc/PID, with descriptors and long mappings of deleted files.
func fakeProcess(t *testing.T, descriptors, mappings int) string {
	t.Helper()
	dir := t.TempDir() + "/"
	line := "1-2 r--p 0 08:02 1 /" + strings.Repeat("x", 10<<10) + " (deleted)\n"
	err := errors.Join(os.Mkdir(dir+"fd", 0o700), os.WriteFile(dir+"maps", bytes.Repeat([]byte(line), mappings), 0o600))
	for i := range descriptors {
		err = errors.Join(err, os.Symlink("/a (deleted)", dir+"fd/"+strconv.Itoa(i)))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestSearchEndsEarly(t *testing.T) {
	const entries = 100
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for name, dir := range map[string]string{"descriptors": fakeProcess(t, entries, 0), "mappings": fakeProcess(t, 0, entries)} {
		if n := len(slices.Collect(deletedLinks(t.Context(), dir))); n != entries {
			t.Errorf("%s: found %d, want %d", name, n, entries)
		}
		if n := len(slices.Collect(deletedLinks(canceled, dir))); n != 0 {
			t.Errorf("%s: found %d after the cancellation", name, n)
		}
	}
}
