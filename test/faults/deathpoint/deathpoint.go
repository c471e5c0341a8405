// Package deathpoint kills a process just before a chosen system call that changes files or mounts,
// so that a test can check recovery from a crash at every step. It needs no hooks in the product.
//
// The process is the test binary, re-executed. It calls [Arm] before the work under test. From then
// on a seccomp filter with user notification, which requires root, blocks each mutating call of the
// process and its children until the test allows it. The test counts the calls, and [Config.Before]
// selects the one that never runs. Crash points lie only between calls, as with kill -9.
package deathpoint

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// armFD is the child's descriptor for the socket on which it sends the seccomp listener.
const armFD = 3

// Config specifies the process to run and when to kill it.
type Config struct {
	Cmd *exec.Cmd // the process; its ExtraFiles are set by Run
	// Dir limits which writes count as steps: writes to files elsewhere are ignored.
	Dir string
	// Only limits the steps to those whose description starts with it, such as "rename". Default: all.
	Only string
	// Before is the zero-based index of the call before which the process is killed. If negative,
	// all calls run.
	Before int
}

// A Result describes how a process ended.
type Result struct {
	Steps []string // the mutating calls that ran, followed by the one it was killed before
	Died  bool     // killed before the chosen call; otherwise it exited on its own
}

// Run starts the process and returns when it and all its children have exited. The error reports a
// failure to supervise the process, or its exit status if it was not killed at the chosen call.
func Run(cfg Config) (Result, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return Result{}, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "listener"), os.NewFile(uintptr(pair[1]), "arm")
	defer ours.Close()
	cfg.Cmd.ExtraFiles = []*os.File{theirs}
	cfg.Cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	err = errors.Join(cfg.Cmd.Start(), theirs.Close())
	if err != nil {
		return Result{}, err
	}
	result, err := watch(cfg, ours)
	if err != nil || result.Died {
		_ = syscall.Kill(-cfg.Cmd.Process.Pid, syscall.SIGKILL) // including its children
	}
	waitErr := cfg.Cmd.Wait()
	if result.Died {
		waitErr = nil
	}
	return result, errors.Join(err, waitErr)
}

// watch allows calls until the chosen one, or until the process exits.
func watch(cfg Config, socket *os.File) (Result, error) {
	listener, err := receive(socket)
	if err != nil {
		return Result{}, err // the process exited before calling Arm
	}
	defer func() { _ = unix.Close(listener) }() // nothing to flush
	var result Result
	for {
		fds := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, -1); err != nil {
			if errors.Is(err, unix.EINTR) {
				continue
			}
			return result, fmt.Errorf("wait for a system call: %w", err)
		}
		if fds[0].Revents&unix.POLLIN == 0 {
			return result, nil // no process uses the filter any more
		}
		var call notification
		if err := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&call)); err != nil {
			if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINTR) {
				continue // the caller has exited
			}
			return result, fmt.Errorf("receive a system call: %w", err)
		}
		step, counts := call.describe(cfg.Dir)
		if counts && strings.HasPrefix(step, cfg.Only) {
			result.Steps = append(result.Steps, step)
			if len(result.Steps)-1 == cfg.Before {
				result.Died = true
				return result, nil
			}
		}
		resp := response{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		if err := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&resp)); err != nil && !errors.Is(err, unix.ENOENT) {
			return result, fmt.Errorf("resume a system call: %w", err)
		}
	}
}

// receive receives the seccomp listener from the process.
func receive(socket *os.File) (int, error) {
	var oob [64]byte
	for {
		_, n, _, _, err := unix.Recvmsg(int(socket.Fd()), make([]byte, 1), oob[:], unix.MSG_CMSG_CLOEXEC)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return -1, fmt.Errorf("receive the listener: %w", err)
		}
		messages, err := unix.ParseSocketControlMessage(oob[:n])
		if err != nil {
			return -1, err
		}
		if len(messages) == 0 {
			return -1, errors.New("the process ended before it called Arm")
		}
		fds, err := unix.ParseUnixRights(&messages[0])
		if err != nil {
			return -1, err
		}
		return fds[0], nil
	}
}

// Arm makes every later mutating call wait for the test, in all threads of this process and in its
// children.
func Arm() error {
	filter := program()
	prog := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	flags := unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, uintptr(flags), uintptr(unsafe.Pointer(&prog)))
	if errno != 0 {
		return fmt.Errorf("install the filter: %w", errno)
	}
	if err := unix.Sendmsg(armFD, []byte{0}, unix.UnixRights(int(fd)), nil, 0); err != nil {
		return fmt.Errorf("hand over the listener: %w", err)
	}
	return errors.Join(unix.Close(int(fd)), unix.Close(armFD))
}

// program returns the seccomp filter, which traps the mutating calls and allows all others.
func program() []unix.SockFilter {
	const (
		load  = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS
		equal = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
		has   = unix.BPF_JMP | unix.BPF_JSET | unix.BPF_K
		ret   = unix.BPF_RET | unix.BPF_K
		third = 16 + 2*8 // offset of the low half of the third argument in struct seccomp_data
	)
	filter := []unix.SockFilter{{Code: load, K: 0}}
	for nr := range calls() {
		filter = append(filter,
			unix.SockFilter{Code: equal, K: uint32(nr), Jf: 1},
			unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	return append(filter,
		unix.SockFilter{Code: equal, K: unix.SYS_OPENAT, Jf: 3},
		unix.SockFilter{Code: load, K: third},
		unix.SockFilter{Code: has, K: unix.O_CREAT | unix.O_TRUNC, Jf: 1},
		unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
		unix.SockFilter{Code: ret, K: unix.SECCOMP_RET_ALLOW})
}

// notification is struct seccomp_notif.
type notification struct {
	id   uint64
	pid  uint32
	_    uint32 // flags
	nr   int32
	_    uint32 // architecture
	_    uint64 // instruction pointer
	args [6]uint64
}

// response is struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     int64 // return value, if the call is not executed
	_     int32 // errno, if the call is not executed
	flags uint32
}

// describe returns a readable description of the call, and whether it counts as a step.
func (n *notification) describe(dir string) (step string, counts bool) {
	if n.nr == unix.SYS_OPENAT {
		return "openat " + n.text(1), true
	}
	c := calls()[uintptr(n.nr)]
	if c.fd {
		file, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", n.pid, n.args[0]))
		return c.name + " " + file, !c.data || strings.HasPrefix(file, dir)
	}
	return c.name + " " + n.text(c.path), true
}

// text reads the path that an argument of the call points to.
func (n *notification) text(arg int) string {
	memory, err := os.Open("/proc/" + strconv.Itoa(int(n.pid)) + "/mem")
	if err != nil {
		return ""
	}
	defer memory.Close()
	var buf [256]byte
	got, err := memory.ReadAt(buf[:], int64(n.args[arg]))
	if err != nil && !errors.Is(err, io.EOF) && got == 0 {
		return ""
	}
	text, _, _ := bytes.Cut(buf[:got], []byte{0})
	return string(text)
}

func ioctl(fd int, request uintptr, data unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(data)); errno != 0 {
		return errno
	}
	return nil
}
