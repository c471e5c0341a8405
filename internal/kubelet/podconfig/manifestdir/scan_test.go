package manifestdir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A manualDir scans a real directory when the test says so, on the test's clock.
type manualDir struct {
	t       *testing.T
	dir     string
	scanner scanner
	state   state
}

func newManualDir(t *testing.T) *manualDir {
	dir := t.TempDir()
	return &manualDir{t: t, dir: dir, scanner: newScanner(Config{Dir: dir, Recursive: true, Parser: parser}.withDefaults())}
}

func (l *manualDir) path(name string) string { return filepath.Join(l.dir, name) }

func (l *manualDir) scan() string {
	l.state, _ = fold(l.state, l.scanner.scan(), time.Now(), l.scanner.settle)
	return show(l.state)
}

func (l *manualDir) want(want string) {
	l.t.Helper()
	if got := l.scan(); got != want {
		l.t.Errorf("got  %s\nwant %s\n%v", got, want, l.state.set.Problems)
	}
}

// appendTo appends to a file, like a writer that has not finished.
func appendTo(t *testing.T, path, text string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	testkit.Must(t, err)
	_, err = f.WriteString(text)
	testkit.Must(t, errors.Join(err, f.Close()))
}

// TestSavePatterns saves one edit the way various editors and copy tools do, and scans after every
// step, which is the worst case. The document must change exactly once and never be missing.
func TestSavePatterns(t *testing.T) {
	was, next := configMap("x", "1"), configMap("x", "2")
	half := next[:len(next)-8]
	rename := func(l *manualDir, from, to string) { testkit.Must(l.t, os.Rename(l.path(from), l.path(to))) }
	file := func(l *manualDir, name, text string) { testkit.WriteFile(l.t, l.path(name), text) }
	remove := func(l *manualDir, name string) { testkit.Must(l.t, os.Remove(l.path(name))) }
	more := func(l *manualDir, name, text string) { appendTo(l.t, l.path(name), text) }
	type step = func(*manualDir)
	tests := []struct {
		name  string
		steps []step
	}{
		{"vim", []step{
			func(l *manualDir) { file(l, ".a.yaml.swp", "b0VIM") },
			func(l *manualDir) { file(l, "4913", "") },
			func(l *manualDir) { remove(l, "4913") },
			func(l *manualDir) { rename(l, "a.yaml", "a.yaml~") },
			func(l *manualDir) { file(l, "a.yaml", "") },
			func(l *manualDir) { more(l, "a.yaml", next) },
			func(l *manualDir) { remove(l, "a.yaml~") },
		}},
		{"vim with backupcopy", []step{
			func(l *manualDir) { file(l, "a.yaml~", was) },
			func(l *manualDir) { file(l, "a.yaml", "") },
			func(l *manualDir) { more(l, "a.yaml", next) },
		}},
		{"emacs", []step{
			func(l *manualDir) { testkit.Must(l.t, os.Symlink("me@host.7:1", l.path(".#a.yaml"))) },
			func(l *manualDir) { file(l, "#a.yaml#", half) },
			func(l *manualDir) { rename(l, "a.yaml", "a.yaml~") },
			func(l *manualDir) { file(l, "a.yaml", next) },
			func(l *manualDir) { remove(l, "#a.yaml#") },
			func(l *manualDir) { remove(l, ".#a.yaml") },
		}},
		{"truncated and written", []step{
			func(l *manualDir) { file(l, "a.yaml", "") },
			func(l *manualDir) { file(l, "a.yaml", half) },
			func(l *manualDir) { file(l, "a.yaml", next) },
		}},
		{"temporary file with another ending", []step{
			func(l *manualDir) { file(l, "a.yaml.tmp", half) },
			func(l *manualDir) { more(l, "a.yaml.tmp", next[len(half):]) },
			func(l *manualDir) { rename(l, "a.yaml.tmp", "a.yaml") },
		}},
		{"temporary file that looks like a manifest", []step{
			func(l *manualDir) { file(l, "a.new.yaml", half) },
			func(l *manualDir) { more(l, "a.new.yaml", next[len(half):]) },
			func(l *manualDir) { rename(l, "a.new.yaml", "a.yaml") },
		}},
		{"sed -i", []step{
			func(l *manualDir) { file(l, "sedQX7d2a", next) },
			func(l *manualDir) { rename(l, "sedQX7d2a", "a.yaml") },
		}},
		{"rsync", []step{
			func(l *manualDir) { file(l, ".a.yaml.Ab12Cd", half) },
			func(l *manualDir) { more(l, ".a.yaml.Ab12Cd", next[len(half):]) },
			func(l *manualDir) {
				testkit.Must(l.t, os.Chtimes(l.path(".a.yaml.Ab12Cd"), time.Unix(1, 0), time.Unix(1, 0)))
			},
			func(l *manualDir) { rename(l, ".a.yaml.Ab12Cd", "a.yaml") },
		}},
		{"unlinked and made again", []step{
			func(l *manualDir) { remove(l, "a.yaml") },
			func(l *manualDir) { file(l, "a.yaml", "") },
			func(l *manualDir) { more(l, "a.yaml", next) },
		}},
		{"moved away and back with an edit", []step{
			func(l *manualDir) { rename(l, "a.yaml", "../a.yaml") },
			func(l *manualDir) { file(l, "../a.yaml", next) },
			func(l *manualDir) { rename(l, "../a.yaml", "a.yaml") },
		}},
		{"same size and same time", []step{
			func(l *manualDir) { testkit.Must(l.t, os.Chtimes(l.path("a.yaml"), time.Unix(1, 0), time.Unix(1, 0))) },
			func(l *manualDir) { file(l, "b.tmp", next) },
			func(l *manualDir) { testkit.Must(l.t, os.Chtimes(l.path("b.tmp"), time.Unix(1, 0), time.Unix(1, 0))) },
			func(l *manualDir) { rename(l, "b.tmp", "a.yaml") },
		}},
		{"swapped by a link", []step{
			func(l *manualDir) { file(l, "..1/a.yaml", was) },
			func(l *manualDir) { testkit.Must(l.t, os.Symlink("..1", l.path("..data"))) },
			func(l *manualDir) { testkit.Must(l.t, os.Symlink("..data/a.yaml", l.path("tmp"))) },
			func(l *manualDir) { rename(l, "tmp", "a.yaml") },
			func(l *manualDir) { file(l, "..2/a.yaml", next) },
			func(l *manualDir) { testkit.Must(l.t, os.Symlink("..2", l.path("..tmp"))) },
			func(l *manualDir) { rename(l, "..tmp", "..data") },
			func(l *manualDir) { testkit.Must(l.t, os.RemoveAll(l.path("..1"))) },
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newManualDir(t)
				file(l, "sub/b.yaml", configMap("b", "1"))
				file(l, "a.yaml", was)
				l.want("b=1@sub/b.yaml x=1@a.yaml")
				seen := []string{"x=1"}
				for i, s := range tt.steps {
					time.Sleep(100 * time.Millisecond)
					s(l)
					words := strings.Fields(l.scan())
					if !slices.Contains(words, "b=1@sub/b.yaml") {
						t.Errorf("step %d: the other file's document: %v", i, words)
					}
					x := "none"
					for _, word := range words {
						if value, _, ok := strings.Cut(word, "@a.yaml"); ok && !strings.HasPrefix(word, "!") {
							x = value
						}
					}
					if x != seen[len(seen)-1] {
						seen = append(seen, x)
					}
				}
				if diff := cmp.Diff(seen, []string{"x=1", "x=2"}); diff != "" {
					t.Errorf("active documents (-got +want):\n%s", diff)
				}
				time.Sleep(time.Minute)
				l.want("b=1@sub/b.yaml x=2@a.yaml")
			})
		})
	}
}

// TestCutOffAnywhere writes a file in two parts, split at every byte, and scans in between. A file
// cut inside a line is never applied, although it is often valid YAML. A cut at the end of a line
// is undetectable.
func TestCutOffAnywhere(t *testing.T) {
	next := configMap("x", "12") + "---\n" + configMap("w", "34") + "immutable: true\n"
	for i := range len(next) {
		if i > 0 && next[i-1] == '\n' {
			continue
		}
		synctest.Test(t, func(t *testing.T) {
			l := newManualDir(t)
			testkit.WriteFile(t, l.path("a.yaml"), configMap("x", "1")+"---\n"+configMap("w", "1"))
			l.want("w=1@a.yaml x=1@a.yaml")
			testkit.WriteFile(t, l.path("a.yaml"), next[:i])
			if got := strings.ReplaceAll(l.scan(), "*", ""); got != "w=1@a.yaml x=1@a.yaml" && got != "w=1@a.yaml x=1@a.yaml !a.yaml" {
				t.Errorf("cut after %q: %s", next[:i], got)
			}
			appendTo(t, l.path("a.yaml"), next[i:])
			l.want("w=34@a.yaml x=12@a.yaml")
		})
	}
}

// A file without a final newline is applied after the settle time.
func TestNoEndOfLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newManualDir(t)
		text := strings.TrimSpace(configMap("x", "1"))
		testkit.WriteFile(t, l.path("a.yaml"), text)
		l.want("")
		if got, want := l.scanner.scan().rescanAfter, 2*time.Second; got != want {
			t.Errorf("the next reading is due after %v, want %v", got, want)
		}
		time.Sleep(time.Second)
		appendTo(t, l.path("a.yaml"), " # more")
		l.want("")
		time.Sleep(2*time.Second - time.Nanosecond)
		l.want("")
		time.Sleep(time.Nanosecond)
		l.want("x=1@a.yaml")
		l.want("x=1@a.yaml") // and remains active
		if got := l.scanner.scan().rescanAfter; got != 0 {
			t.Errorf("nothing is unfinished, and a reading is due after %v", got)
		}
		testkit.WriteFile(t, l.path("b.json"), `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"b"},"data":{"v":"1"}}`)
		testkit.WriteFile(t, l.path("c.yaml"), `{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {"v":"1"}}`)
		l.want("b=1@b.json c=1@c.yaml x=1@a.yaml") // JSON is self-delimiting
	})
	// An old file is not being written.
	l := newManualDir(t)
	testkit.WriteFile(t, l.path("a.yaml"), strings.TrimSpace(configMap("x", "1")))
	testkit.Must(t, os.Chtimes(l.path("a.yaml"), time.Unix(1, 0), time.Unix(1, 0)))
	l.want("x=1@a.yaml")
}

// TestSuffixes checks which file names are read.
func TestSuffixes(t *testing.T) {
	l := newManualDir(t)
	read := []string{"a.YAML", "a.yaml", "b.yml", "c.json", "d.pod.yaml", "e f.yaml"}
	for i, name := range read {
		testkit.WriteFile(t, l.path(name), fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c%d"}}`, i))
	}
	ignored := []string{
		"#a.yaml#", "4913", "a", "a.conf", "a.yaml,v", "a.yaml-", "a.yaml.1", "a.yaml.bak", "a.yaml.dpkg-dist", "a.yaml.dpkg-new",
		"a.yaml.orig", "a.yaml.rej", "a.yaml.rpmsave", "a.yaml.save", "a.yaml.swp", "a.yaml.tmp", "a.yamlx", "a.yaml~", "sedAbCdEf",
	}
	for _, name := range append([]string{".a.yaml", ".a.yaml.swp", ".hidden/a.yaml", "..data/a.yaml", ".git/a.yaml"}, ignored...) {
		testkit.WriteFile(t, l.path(name), configMap("wrong", "1"))
	}
	l.scan()
	var got []string
	for _, d := range l.state.set.Documents {
		got = append(got, d.File)
	}
	if diff := cmp.Diff(got, read); diff != "" {
		t.Errorf("read (-got +want):\n%s", diff)
	}
	if diff := cmp.Diff(slices.Sorted(slices.Values(l.state.set.Ignored)), ignored); diff != "" {
		t.Errorf("ignored (-got +want):\n%s", diff)
	}
	if len(l.state.set.Problems) != 0 {
		t.Errorf("problems: %v", l.state.set.Problems)
	}
}

// specials creates one of each kind of special file and returns their paths.
func specials(t *testing.T, dir string) []string {
	t.Helper()
	testkit.Must(t, syscall.Mkfifo(filepath.Join(dir, "fifo.yaml"), 0o600))
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "socket.yaml"), Net: "unix"})
	testkit.Must(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	testkit.Must(t, os.Symlink("/dev/zero", filepath.Join(dir, "device.yaml")))
	testkit.Must(t, os.Symlink("fifo.yaml", filepath.Join(dir, "link.yaml")))
	return []string{"device.yaml", "fifo.yaml", "link.yaml", "socket.yaml"}
}

// neverOpens fails if anything but a regular file is opened.
type neverOpens struct {
	osFiles
	t *testing.T
}

func (f neverOpens) ReadRegular(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		f.t.Errorf("%s was opened: %v, %v", path, info.Mode(), err)
	}
	return f.osFiles.ReadRegular(path)
}

func TestSpecialFilesAreNotOpened(t *testing.T) {
	l := newManualDir(t)
	l.scanner.fsys = neverOpens{t: t}
	testkit.WriteFile(t, l.path("a.yaml"), configMap("x", "1"))
	want := "x=1@a.yaml"
	for _, name := range specials(t, l.dir) {
		want += " !" + name
	}
	l.want(want)
	for _, f := range l.state.set.Problems {
		if f.Message != "not a regular file" {
			t.Errorf("%s: %s", f.File, f.Message)
		}
	}
}

// A special file that replaces a regular one after the stat is opened without blocking, and not
// read.
func TestReadRegular(t *testing.T) {
	dir := t.TempDir()
	for _, name := range append(specials(t, dir), ".") {
		if data, err := (osFiles{}).ReadRegular(filepath.Join(dir, name)); err == nil {
			t.Errorf("%s: read %d bytes", name, len(data))
		}
	}
}

func TestLargeFile(t *testing.T) {
	l := newManualDir(t)
	testkit.WriteFile(t, l.path("a.yaml"), configMap("x", "1"))
	l.want("x=1@a.yaml")
	appendTo(t, l.path("a.yaml"), strings.Repeat("#\n", manifest.MaxFileSize/2))
	l.want("x=1@a.yaml* !a.yaml")
	testkit.Must(t, os.Truncate(l.path("a.yaml"), 1<<33)) // not read to its end
	l.want("x=1@a.yaml* !a.yaml")
	if got, want := l.state.set.Problems[0].Message, "larger than 10 MiB"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A faultyFS returns errors from selected calls.
type faultyFS struct {
	osFiles
	errs map[string]error // by operation and name: `read a.yaml`
}

func (f *faultyFS) fail(op, path string) error {
	if err := f.errs[op+" "+filepath.Base(path)]; err != nil {
		return &fs.PathError{Op: op, Path: path, Err: err}
	}
	return nil
}

func (f *faultyFS) Stat(path string) (fs.FileInfo, error) {
	if err := f.fail("stat", path); err != nil {
		return nil, err
	}
	return f.osFiles.Stat(path)
}

// ReadDir returns some entries along with its error, as os.ReadDir may.
func (f *faultyFS) ReadDir(path string) ([]fs.DirEntry, error) {
	entries, err := f.osFiles.ReadDir(path)
	if ioError := f.fail("list", path); ioError != nil {
		return entries[:1], ioError
	}
	return entries, err
}

func (f *faultyFS) ReadRegular(path string) ([]byte, error) {
	if err := f.fail("read", path); err != nil {
		return nil, err
	}
	return f.osFiles.ReadRegular(path)
}

// TestFilesystemErrors checks that a disk or network error removes nothing, however long it lasts.
func TestFilesystemErrors(t *testing.T) {
	const all = "w=1@sub/deep/w.yaml x=1@a.yaml z=1@z.yaml"
	tests := []struct{ name, call, want string }{
		{"a file that cannot be read", "read a.yaml", "w=1@sub/deep/w.yaml x=1@a.yaml* z=1@z.yaml !a.yaml"},
		{"a file that cannot be inspected", "stat a.yaml", "w=1@sub/deep/w.yaml x=1@a.yaml* z=1@z.yaml !a.yaml"},
		{"a nested directory that cannot be inspected", "stat sub", "w=1@sub/deep/w.yaml* x=1@a.yaml z=1@z.yaml !sub"},
		{"a nested directory that cannot be listed", "list sub", "w=1@sub/deep/w.yaml* x=1@a.yaml z=1@z.yaml !sub"},
		{"a nested directory of a nested one", "list deep", "w=1@sub/deep/w.yaml* x=1@a.yaml z=1@z.yaml !sub/deep"},
		{"the directory cannot be inspected", "stat top", "w=1@sub/deep/w.yaml* x=1@a.yaml* z=1@z.yaml* !top"},
		{"the directory cannot be listed", "list top", "w=1@sub/deep/w.yaml* x=1@a.yaml* z=1@z.yaml* !top"},
	}
	for _, tt := range tests {
		for _, errno := range []error{syscall.EIO, syscall.ESTALE, syscall.EACCES, syscall.ENOTCONN, syscall.ETIMEDOUT} {
			t.Run(tt.name+"/"+errno.Error(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := newManualDir(t)
					l.dir = l.path("top")
					l.scanner.dir = l.dir
					disk := &faultyFS{errs: map[string]error{}}
					l.scanner.fsys = disk
					testkit.WriteFile(t, l.path("a.yaml"), configMap("x", "1"))
					testkit.WriteFile(t, l.path("z.yaml"), configMap("z", "1"))
					testkit.WriteFile(t, l.path("sub/deep/w.yaml"), configMap("w", "1"))
					l.want(all)
					disk.errs[tt.call] = errno
					for range 3 {
						l.want(tt.want)
						if f := l.state.set.Problems[0]; !strings.Contains(f.Message, errno.Error()) || f.Reason != manifest.ReasonUnreadable {
							t.Errorf("problem %v: want the reason Unreadable, and %v", f, errno)
						}
						time.Sleep(time.Minute)
					}
					delete(disk.errs, tt.call)
					l.want(all)
				})
			})
		}
	}
}

// A symlink to a directory that is temporarily missing, such as a mount.
func TestDanglingLinkToDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newManualDir(t)
		other := filepath.Join(t.TempDir(), "mnt")
		testkit.WriteFile(t, filepath.Join(other, "a.yaml"), configMap("x", "1"))
		testkit.Must(t, os.Symlink(other, l.path("linked")))
		l.want("x=1@linked/a.yaml")
		testkit.Must(t, os.Rename(other, other+".away"))
		for range 3 {
			l.want("x=1@linked/a.yaml* !linked")
			time.Sleep(time.Minute)
		}
		testkit.Must(t, os.Rename(other+".away", other))
		l.want("x=1@linked/a.yaml")
		testkit.Must(t, os.Remove(l.path("linked")))
		l.want("x=1@linked/a.yaml")
		time.Sleep(2 * time.Second)
		l.want("")
	})
}

// Recovery from a disk error is detected although it emits no event.
func TestRecoveryFromReadError(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
	sets := make(chan Set)
	d := New(Config{
		Dir: dir, Period: time.Hour, Parser: parser, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Publish: func(ctx context.Context, s Set) {
			select {
			case sets <- s:
			case <-ctx.Done():
			}
		},
	})
	disk := &flakyFS{}
	disk.failing.Store(true)
	d.scanner.fsys = disk
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	if got, want := show(state{set: <-sets}), "!a.yaml"; got != want {
		t.Errorf("while it fails: %s, want %s", got, want)
	}
	disk.failing.Store(false)
	if got, want := show(state{set: <-sets}), "x=1@a.yaml"; got != want {
		t.Errorf("after recovery: %s, want %s", got, want)
	}
	cancel()
	testkit.Must(t, <-done)
}

type flakyFS struct {
	osFiles
	failing atomic.Bool
}

func (f *flakyFS) ReadRegular(path string) ([]byte, error) {
	if f.failing.Load() {
		return nil, &fs.PathError{Op: "read", Path: path, Err: syscall.EIO}
	}
	return f.osFiles.ReadRegular(path)
}

// A problem is logged once when it appears and once when it is resolved, including a missing
// directory.
func TestProblemsAreLoggedOnce(t *testing.T) {
	var lines bytes.Buffer
	dir := filepath.Join(t.TempDir(), "manifests")
	d := New(Config{Dir: dir, Parser: parser, Log: slog.New(slog.NewTextHandler(&lines, nil)), Publish: func(context.Context, Set) {}})
	defer d.watch.close()
	want := func(what string, begun, ended int) {
		t.Helper()
		for range 5 {
			d.sync(t.Context())
		}
		text := lines.String()
		lines.Reset()
		if b, e := strings.Count(text, "level=WARN"), strings.Count(text, "problem resolved"); b != begun || e != ended {
			t.Errorf("%s: %d problems and %d resolutions logged, want %d and %d:\n%s", what, b, e, begun, ended, text)
		}
	}
	want("no directory", 1, 0)
	testkit.Must(t, os.Mkdir(dir, 0o755))
	want("the directory is there", 0, 1)
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("x", "2"))
	want("a duplicate", 1, 0)
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), "# moved down\n"+configMap("x", "1"))
	want("the same, at another line", 0, 0)
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), "\t[\n")
	want("a broken file beside it", 1, 0)
	testkit.Must(t, os.Remove(filepath.Join(dir, "b.yaml")))
	want("one is gone", 0, 1)
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "3"))
	want("the other is good", 0, 1)
}
