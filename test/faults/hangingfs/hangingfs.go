// Package hangingfs is a small in-memory FUSE filesystem that stops responding on demand, like an
// unreachable file server. Mounting it requires root.
//
// Kernel caching is disabled, so every access reaches the filesystem. A process that is blocked on
// it can be killed. All methods are safe for concurrent use.
package hangingfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// Size is the capacity in bytes that the filesystem reports, regardless of its contents.
const Size = 1 << 20

// An FS is a mounted filesystem.
type FS struct {
	dir    string
	fuse   int
	wakeup [2]int // a pipe that interrupts the server's wait for a request
	done   chan struct{}

	mu struct {
		sync.Mutex
		hangs  bool
		closed bool
	}
	nodes map[uint64]*node // accessed only by the server goroutine
	last  uint64           // ID of the most recently created node
}

// Mount mounts an empty filesystem on dir, which must exist. It is unmounted when the test ends,
// even if requests are pending.
func Mount(t testing.TB, dir string) *FS {
	t.Helper()
	return MountAs(t, dir, "fuse.hangingfs")
}

// MountAs is like Mount, with the type that the mount table shows, such as fuse.sshfs.
func MountAs(t testing.TB, dir, fsType string) *FS {
	t.Helper()
	testenv.Need(t, "root", "fuse")
	f, err := mount(dir, fsType)
	if err != nil {
		t.Fatalf("mount a filesystem that can hang: %v", err)
	}
	t.Cleanup(func() {
		if err := f.close(); err != nil {
			t.Errorf("unmount a filesystem that can hang: %v", err)
		}
	})
	return f
}

func mount(dir, fsType string) (*FS, error) {
	fuse, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	f := &FS{dir: dir, fuse: fuse, done: make(chan struct{}), last: rootID}
	f.nodes = map[uint64]*node{rootID: {mode: unix.S_IFDIR | 0o755, links: map[string]uint64{}}}
	if err := unix.Pipe2(f.wakeup[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		return nil, errors.Join(err, unix.Close(fuse))
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0,allow_other", fuse)
	if err := unix.Mount("hangingfs", dir, fsType, unix.MS_NOSUID|unix.MS_NODEV, options); err != nil {
		return nil, errors.Join(&os.PathError{Op: "mount", Path: dir, Err: err}, f.closeFiles())
	}
	go f.serve()
	if err := disablePolling(dir); err != nil {
		return nil, errors.Join(fmt.Errorf("disable polling: %w", err), f.close())
	}
	return f, nil
}

// disablePolling lets the kernel find out that the filesystem has no poll operation, after which it sends no such
// request. Go polls each file that it opens, without releasing the CPU to other goroutines. On a single CPU, or
// during a garbage collection, the server could then never reply.
func disablePolling(dir string) error {
	name := filepath.Join(dir, "poll")
	fd, err := unix.Open(name, unix.O_CREAT|unix.O_RDONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	_, err = poll(0, fd)
	return errors.Join(err, unix.Close(fd), unix.Unlink(name))
}

// Hang stops responding, so that all further requests block.
func (f *FS) Hang() { f.set(func() { f.mu.hangs = true }) }

// Answer resumes responding, including to pending requests.
func (f *FS) Answer() { f.set(func() { f.mu.hangs = false }) }

// AwaitAsked waits until a request is pending. It fails t after one minute.
func (f *FS) AwaitAsked(t testing.TB) {
	t.Helper()
	pending, err := poll(int(time.Minute.Milliseconds()), f.fuse)
	if err != nil {
		t.Fatal(err)
	}
	if !pending[0] {
		t.Fatal("no request reached the filesystem")
	}
}

// close fails pending requests, stops the server and unmounts dir. Bind mounts of the filesystem
// stop working.
func (f *FS) close() error {
	// Close the connection first: that releases all blocked requests, and keeps the unmount from
	// blocking.
	f.set(func() { f.mu.closed = true })
	<-f.done
	err := f.closeFiles()
	return errors.Join(err, unix.Unmount(f.dir, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH))
}

func (f *FS) closeFiles() error {
	return errors.Join(unix.Close(f.fuse), unix.Close(f.wakeup[0]), unix.Close(f.wakeup[1]))
}

// set changes the server's state and wakes the server.
func (f *FS) set(change func()) {
	f.mu.Lock()
	change()
	f.mu.Unlock()
	_, _ = unix.Write(f.wakeup[1], []byte{0}) // if the pipe is full, a wakeup is already pending
}

// serve handles requests until the filesystem is closed. It replies to every request that it has
// read, since a request that is read but unanswered makes its process unkillable.
func (f *FS) serve() {
	defer close(f.done)
	buf := make([]byte, maxWrite+4096)
	for {
		f.mu.Lock()
		hangs, closed := f.mu.hangs, f.mu.closed
		f.mu.Unlock()
		if closed {
			return
		}
		wait := []int{f.wakeup[0], f.fuse}
		if hangs {
			wait = wait[:1]
		}
		ready, err := poll(-1, wait...)
		if err != nil {
			return
		}
		if ready[0] {
			_, _ = unix.Read(f.wakeup[0], make([]byte, 64))
			continue
		}
		n, err := f.readRequest(buf)
		switch {
		case errors.Is(err, unix.ENODEV): // unmounted
			return
		case err != nil: // the request was cancelled, or must wait
			continue
		}
		if reply := f.handle(buf[:n]); reply != nil {
			_, _ = unix.Write(f.fuse, reply) // fails if the caller has stopped waiting
		}
	}
}

// readRequest reads a request without blocking, unless the filesystem hangs. Hang may have been called since the
// server's poll returned, and the kernel can deliver a later request before the one that ended that poll.
func (f *FS) readRequest(buf []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.hangs {
		return 0, unix.EAGAIN
	}
	return unix.Read(f.fuse, buf)
}

func poll(timeout int, fds ...int) ([]bool, error) {
	var wait []unix.PollFd
	for _, fd := range fds {
		wait = append(wait, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN})
	}
	for {
		_, err := unix.Poll(wait, timeout)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		ready := make([]bool, len(wait))
		for i := range wait {
			ready[i] = wait[i].Revents != 0
		}
		return ready, err
	}
}

// handle returns the reply to a request, or nil if the request takes no reply.
func (f *FS) handle(request []byte) []byte {
	in := header{
		op: binary.NativeEndian.Uint32(request[4:]), unique: binary.NativeEndian.Uint64(request[8:]),
		node: binary.NativeEndian.Uint64(request[16:]), uid: binary.NativeEndian.Uint32(request[24:]), gid: binary.NativeEndian.Uint32(request[28:]),
	}
	var body []byte
	errno := unix.ENOSYS
	if in.op == opForget || in.op == opBatchForget || in.op == opInterrupt {
		return nil
	}
	if do := operations[in.op]; do != nil {
		body, errno = do(f, in, request[headerSize:])
	}
	reply := make([]byte, 16, 16+len(body))
	binary.NativeEndian.PutUint32(reply, uint32(16+len(body)))
	binary.NativeEndian.PutUint32(reply[4:], uint32(-int32(errno)))
	binary.NativeEndian.PutUint64(reply[8:], in.unique)
	return append(reply, body...)
}
