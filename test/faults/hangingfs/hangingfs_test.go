package hangingfs

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestFilesystem(t *testing.T) {
	testenv.Need(t, "root")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // the server must run although the test has the only CPU
	dir := t.TempDir()
	f := Mount(t, dir)
	if err := os.MkdirAll(filepath.Join(dir, "a/b"), 0o750); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "a/b/file")
	if err := os.WriteFile(file, []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Chmod(file, 0o640), os.Lchown(file, 1, 2)); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil || info.Mode() != 0o640 || info.Size() != 7 {
		t.Errorf("%v, %v", info, err)
	}
	if names, err := os.ReadDir(filepath.Join(dir, "a")); err != nil || len(names) != 1 || !names[0].IsDir() {
		t.Errorf("%v, %v", names, err)
	}
	if err := os.Remove(filepath.Join(dir, "a/b")); !errors.Is(err, unix.ENOTEMPTY) {
		t.Errorf("removing a non-empty directory: %v", err)
	}

	f.Hang()
	read := make(chan string)
	go func() {
		content, _ := os.ReadFile(file)
		read <- string(content)
	}()
	f.AwaitAsked(t)
	select {
	case content := <-read:
		t.Fatalf("read returned %q while the filesystem hangs", content)
	case <-time.After(50 * time.Millisecond):
	}
	f.Answer()
	if got := <-read; got != "content" {
		t.Errorf("read %q", got)
	}
	if err := os.RemoveAll(filepath.Join(dir, "a")); err != nil {
		t.Error(err)
	}
}

// The end of a test releases blocked requests.
func TestEndWhileSomebodyWaits(t *testing.T) {
	testenv.Need(t, "root")
	// The pending request may come from another process that scans all mounts, in which case the
	// test's own request arrives too late.
	for range 20 {
		err := closeWithPendingRequest(t)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err == nil {
			t.Error("the blocked request succeeded")
		}
		return
	}
	t.Error("no request was pending at unmount")
}

func closeWithPendingRequest(t *testing.T) error {
	dir := t.TempDir()
	asked := make(chan error, 1)
	t.Run("in it", func(t *testing.T) {
		f := Mount(t, dir)
		f.Hang()
		go func() {
			_, err := os.Stat(filepath.Join(dir, "file"))
			asked <- err
		}()
		f.AwaitAsked(t)
	})
	return <-asked
}

// The kernel releases a closed file asynchronously, so the server may be about to read that request when Hang is called.
func TestHangAfterClose(t *testing.T) {
	dir := t.TempDir()
	fs := Mount(t, dir)
	for round := range 2000 {
		testkit.Must(t, os.WriteFile(filepath.Join(dir, "file"), nil, 0o600))
		testkit.Must(t, os.Remove(filepath.Join(dir, "file")))
		fs.Hang()
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, _ = os.Stat(filepath.Join(dir, "missing"))
		}()
		select {
		case <-done:
			t.Fatalf("round %d: the filesystem responded after Hang", round)
		case <-time.After(200 * time.Microsecond):
		}
		fs.Answer()
		<-done
	}
}
