//go:build full

package claimdata

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// killedEnv has the step, the operation and the host directory of the process that TestKillAtEveryStep kills.
const killedEnv = "HOLDFAST_TEST_KILLED"

// killedVolumes adds a volume for each way in which data is replaced and retained.
func (n *testNode) killedVolumes(content files) []*Volume {
	volumes := []*Volume{n.directory("whole", content), n.directory("files", content), HostDirectory(n.path("disk/uploads"))}
	volumes[1].Omit([]string{"d/media"})
	return volumes
}

// TestKillAtEveryStep kills a restore and an undo at each system call that renames, creates or removes a
// directory entry. Each volume must then have all old data or all new data, and one undo must bring the old back.
func TestKillAtEveryStep(t *testing.T) {
	testenv.Need(t, "root")
	before, after := files{"a": "old", "b": "old", "d/e": "old"}, files{"a": "new", "c": "new", "d/f": "new"}
	// The stage of the restore must change its name, and that of the undo cannot have its usual name.
	after[treetar.StageName+"/old/g"] = "new"
	restore := func(n *testNode, volumes []*Volume) error {
		a := archive{claims: map[string]files{}}
		for _, v := range volumes {
			a.claims[v.Claim] = after
		}
		plan, err := n.open(SessionConfig{}).Plan(n.t.Context(), a.targets(volumes...), PlanOptions{Conflict: Overwrite})
		if err != nil {
			return err
		}
		plan.Unfinished = plan.Claims(Replace)
		return plan.Apply(n.t.Context(), a)
	}
	if args := strings.SplitN(os.Getenv(killedEnv), ":", 3); len(args) == 3 {
		step, err := strconv.Atoi(args[0])
		testkit.Must(t, err)
		operation, host := args[1], args[2]
		n := newTestNodeIn(t, host)
		volumes := n.killedVolumes(nil)
		dieAtStep(t, step)
		if operation == "undo" {
			testkit.Must(t, n.undo())
		} else {
			testkit.Must(t, restore(n, volumes))
		}
		return
	}

	for _, operation := range []string{"restore", "repeated restore", "undo"} {
		for step, finished := 1, false; !finished && !t.Failed(); step++ {
			finished = true
			t.Run(fmt.Sprint(operation, " ", step), func(t *testing.T) {
				host := fspath.Real(t.TempDir())
				smallDisk(t, host, "64m")
				smallDisk(t, host+"/disk", "8m")
				n := newTestNodeIn(t, host)
				volumes := n.killedVolumes(before)
				before.write(t, volumes[2].Path)
				files{"d/media/film": "excluded"}.write(t, volumes[1].Path)
				want := func(v *Volume, content files) {
					t.Helper()
					content = maps.Clone(content)
					if v == volumes[1] {
						content["d/media/film"] = "excluded"
					}
					wantFiles(t, v.Path, content)
				}
				if operation == "undo" {
					testkit.Must(t, restore(n, volumes))
				}

				finished = runUntilStep(t, operation+":"+host, step)
				if operation == "repeated restore" && !finished {
					entries, err := New(n.cfg).undoLog().Read()
					testkit.Must(t, err)
					if len(entries) == 0 || entries.Interrupted(entries.Claims()) != 0 {
						testkit.Must(t, restore(n, volumes))
					}
				}
				for _, v := range volumes {
					if v.pv == nil {
						testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), v.Path, false))
					} else {
						testkit.Must(t, n.checkMount(New(n.cfg), v))
					}
					if stages, _ := filepath.Glob(v.Path + "/" + treetar.StageName + "-*"); len(stages) > 0 {
						t.Errorf("the stages %q are left", stages)
					}
					if exists(v.Path + "/b") {
						want(v, before)
					} else {
						want(v, after)
					}
				}

				n.wantStageRecords(0)

				if err := n.undo(); !errors.Is(err, ErrNothingToUndo) {
					testkit.Must(t, err)
				}
				for _, v := range volumes {
					want(v, before)
				}
			})
		}
	}
}

// TestKillDuringSwapOfParts is TestKillAtEveryStep for a part of a claim, and for two files in one directory.
func TestKillDuringSwapOfParts(t *testing.T) {
	testenv.Need(t, "root")
	before := files{"apps/wiki/a": "old", "apps/wiki/b": "old", "apps/blog/a": "other", "db/a": "other"}
	after := files{"apps/wiki/a": "new", "apps/wiki/c": "new", "cache/wiki/a": "new", "apps/blog/a": "other", "db/a": "other"}
	restore := func(n *testNode, claim *Volume) error {
		x, y := HostFile(n.path("etc/x")), HostFile(n.path("etc/y"))
		a := archive{claims: map[string]files{claim.Claim: maps.Clone(after), x.Claim: {"x": "new"}, y.Claim: {"y": "new"}}}
		a.claims[claim.Claim]["db/a"] = "saved"
		targets := a.targets(claim, x, y)
		targets[0].Only = []string{"apps/wiki", "cache/wiki"}
		plan, err := n.open(SessionConfig{}).Plan(n.t.Context(), targets, PlanOptions{Conflict: Overwrite})
		if err != nil {
			return err
		}
		return plan.Apply(n.t.Context(), a)
	}
	if args := strings.SplitN(os.Getenv(killedEnv), ":", 3); len(args) == 3 {
		step, err := strconv.Atoi(args[0])
		testkit.Must(t, err)
		n := newTestNodeIn(t, args[2])
		claim := n.directory("config", nil)
		dieAtStep(t, step)
		if args[1] == "undo" {
			testkit.Must(t, n.undo())
		} else {
			testkit.Must(t, restore(n, claim))
		}
		return
	}

	for _, operation := range []string{"restore", "undo"} {
		for step, finished := 1, false; !finished && !t.Failed(); step++ {
			finished = true
			t.Run(fmt.Sprint(operation, " ", step), func(t *testing.T) {
				host := fspath.Real(t.TempDir())
				smallDisk(t, host, "64m")
				n := newTestNodeIn(t, host)
				claim := n.directory("config", before)
				hostFiles := files{"x": "old", "y": "old", "z": "other"}
				hostFiles.write(t, n.path("etc"))
				if operation == "undo" {
					testkit.Must(t, restore(n, claim))
				}

				finished = runUntilStep(t, operation+":"+host, step)
				testkit.Must(t, n.checkMount(New(n.cfg), claim))
				if exists(claim.Path + "/apps/wiki/b") {
					wantFiles(t, claim.Path, before)
				} else {
					wantFiles(t, claim.Path, after)
					wantMode(t, claim.Path+"/cache", 0o755)
				}
				for _, name := range []string{"etc/x", "etc/y"} {
					testkit.Must(t, New(n.cfg).CheckHostPath(t.Context(), n.path(name), false))
					if !exists(n.path(name)) {
						t.Errorf("%s is missing", name)
					}
				}
				n.wantStageRecords(0)

				if err := n.undo(); !errors.Is(err, ErrNothingToUndo) {
					testkit.Must(t, err)
				}
				wantFiles(t, claim.Path, before)
				wantFiles(t, n.path("etc"), hostFiles)
			})
		}
	}
}

// runUntilStep runs the test in a child process, which is killed before that step. It reports whether the child
// has finished instead.
func runUntilStep(t *testing.T, env string, step int) (finished bool) {
	t.Helper()
	test, _, _ := strings.Cut(t.Name(), "/")
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+test+"$")
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d:%s", killedEnv, step, env))
	out, err := cmd.CombinedOutput()
	if err != nil && err.Error() != "signal: killed" {
		t.Fatalf("%v\n%s", err, out)
	}
	if err == nil && step == 1 {
		t.Fatal("the child was never killed")
	}
	return err == nil
}

// dieAtStep kills this process before that step of the calling goroutine. It counts the steps with seccomp_unotify(2).
func dieAtStep(t *testing.T, step int) {
	t.Helper()
	runtime.LockOSThread()                                                       // The filter applies to one thread.
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // loads the number of the system call
	for _, call := range []uint32{unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2, unix.SYS_MKDIRAT, unix.SYS_UNLINKAT} {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_NEW_LISTENER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		t.Fatal(errno)
	}

	go func() {
		for {
			var request [10]uint64 // struct seccomp_notif, which starts with its ID
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&request))); errno != 0 {
				continue
			}
			if step == 1 {
				_ = unix.Kill(os.Getpid(), unix.SIGKILL)
			}
			response := struct {
				id, _    uint64
				_, flags uint32
			}{id: request[0], flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
			// A call that a signal has interrupted is reported again.
			if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response))); errno == 0 {
				step--
			}
		}
	}()
}
