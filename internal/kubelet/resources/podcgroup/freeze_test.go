package podcgroup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestFreeze(t *testing.T) {
	testenv.Need(t, "root")
	m, err := New(Config{Parent: "/holdfast-freeze-" + number(int64(os.Getpid()))})
	if err != nil {
		testenv.Lack(t, "cgroups", err)
	}
	if err := m.Freeze(t.Context(), "missing"); err != nil {
		t.Errorf("a pod without a cgroup: %v", err)
	}
	if err := m.Thaw("missing"); err != nil {
		t.Errorf("a pod without a cgroup: %v", err)
	}
	group, err := m.Ensure(t.Context(), podWith("u", nothing))
	if err != nil {
		t.Fatal(err)
	}
	cat := exec.Command("cat")
	in, err := cat.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cat.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cat.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(m.Thaw("u"), in.Close(), cat.Wait(), m.RemoveAll(context.WithoutCancel(t.Context()))); err != nil {
			t.Error(err)
		}
	})
	if has, err := m.HasProcesses("u"); has || err != nil {
		t.Errorf("HasProcesses of an empty cgroup: got %t, %v", has, err)
	}
	f, _ := m.tree.freezer()
	container := filepath.Join(f.mount, group, "container")
	if err := os.Mkdir(container, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := write(container, "cgroup.procs", number(int64(cat.Process.Pid))); err != nil {
		t.Fatal(err)
	}
	if err := m.Freeze(t.Context(), "u"); err != nil {
		t.Fatal(err)
	}
	if has, err := m.HasProcesses("u"); !has || err != nil {
		t.Errorf("HasProcesses: got %t, %v", has, err)
	}
	if state, err := os.ReadFile(filepath.Join(container, f.state)); !strings.Contains(string(state), f.frozen) {
		t.Errorf("the container's state: got %q, %v", state, err)
	}
	if err := m.ThawAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(in, "thawed")
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "thawed\n" {
		t.Errorf("got %q, %v", line, err)
	}
}

// A runtime that is interrupted while it starts a container can leave the container's cgroup frozen.
// Under cgroup v1, the process in it then survives SIGKILL.
func TestDestroyKillsFrozenProcess(t *testing.T) {
	testenv.Need(t, "root")
	m, err := New(Config{Parent: "/holdfast-frozen-" + number(int64(os.Getpid()))})
	if err != nil {
		testenv.Lack(t, "cgroups", err)
	}
	group, err := m.Ensure(t.Context(), podWith("u", nothing))
	if err != nil {
		t.Fatal(err)
	}
	f, _ := m.tree.freezer()
	container := filepath.Join(f.mount, group, "container")
	stray := exec.Command("sleep", "1000")
	if err := stray.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The errors only report that Destroy has done this already.
		_, _, _ = write(container, f.control, f.thaw), stray.Process.Kill(), stray.Wait()
		if err := m.RemoveAll(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := os.Mkdir(container, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := write(container, "cgroup.procs", number(int64(stray.Process.Pid))); err != nil {
		t.Fatal(err)
	}
	if err := f.freezeGroup(ctx, group+"/container"); err != nil {
		t.Fatal(err)
	}
	if err := m.Destroy(ctx, "u"); err != nil || m.tree.has(group) {
		t.Errorf("Destroy returned %v; the cgroup remains: %t", err, m.tree.has(group))
	}
}
