package runtimehost

import (
	"io"
	"os"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/daemon"
)

// behaviour is set in the environment of a process that startChild starts.
const behaviour = "HOLDFAST_TEST_CHILD"

// behave is the main function of the processes that startChild starts. Using the test binary keeps a
// shell from altering the arguments. It reports when it is ready, and waits until its input closes.
func behave() {
	_, _ = os.Stdout.WriteString("ready")
	_ = os.Stdout.Close()
	_, _ = io.Copy(io.Discard, os.Stdin)
}

// startChild starts a process with the given argv, whose first element may be any name. It exits with
// the test process at the latest, when its input closes.
func startChild(t *testing.T, argv ...string) (pid int) {
	t.Helper()
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	in, open, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	out, said, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	started, err := os.StartProcess(binary, argv, &os.ProcAttr{
		Env:   append(os.Environ(), behaviour+"=1"),
		Files: []*os.File{in, said, os.Stderr},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The PID cannot be reused before the child is reaped.
		if pid, err := syscall.Wait4(started.Pid, nil, syscall.WNOHANG, nil); pid == 0 && err == nil {
			_ = syscall.Kill(started.Pid, syscall.SIGKILL)
			_, _ = syscall.Wait4(started.Pid, nil, 0, nil)
		}
		_ = in.Close()
		_ = open.Close()
	})
	_ = said.Close() // close this end, so that the child holds the last one
	defer func() { _ = out.Close() }()
	if word, err := io.ReadAll(out); string(word) != "ready" || err != nil {
		t.Fatalf("the child said %q, %v", word, err)
	}
	return started.Pid
}

func TestFindContainerd(t *testing.T) {
	cfg := sampleConfig()
	cfg.RootDir = t.TempDir()
	startChild(t, "/usr/bin/containerd", "--config", "/etc/containerd/config.toml") // another instance
	startChild(t, "/bin/vi", "--config", cfg.configFile())                          // another binary
	startChild(t, "containerd-shim-runc-v2", "-address", cfg.socket()+".other")
	own := startChild(t, "/any/containerd", "--config", cfg.configFile())
	shim := startChild(t, "/any/containerd-shim-runc-v2", "-address", cfg.socket())

	pids := func(find func() ([]*daemon.Process, error)) []int {
		t.Helper()
		found, err := find()
		if err != nil {
			t.Fatal(err)
		}
		var pids []int
		for _, p := range found {
			pids = append(pids, p.PID)
			p.Close()
		}
		return pids
	}
	if diff := cmp.Diff(pids(cfg.findContainerd), []int{own}); diff != "" {
		t.Errorf("containerd (-got +want):\n%s", diff)
	}
	if diff := cmp.Diff(pids(cfg.findShims), []int{shim}); diff != "" {
		t.Errorf("shims (-got +want):\n%s", diff)
	}
}

func TestParseStat(t *testing.T) {
	for text, want := range map[string]procStat{
		"12 (sh) S 7 12 12 0 -1 64 9":         {"S", 7, 64},
		"12 (a) R 1 (b)) Z 7 12 12 0 -1 68 9": {"Z", 7, 68},
		"12 (sh) S":                           {},
		"":                                    {},
	} {
		if got, ok := parseStat(text); got != want || ok != (want != procStat{}) {
			t.Errorf("%q: got %v, %v", text, got, ok)
		}
	}
}

func FuzzParseStat(f *testing.F) {
	f.Add("12 (sh) S 7 12 12 0 -1 64")
	f.Fuzz(func(_ *testing.T, stat string) { parseStat(stat) })
}

func TestUnready(t *testing.T) {
	reported := func(runtime, network bool) *runtimeapi.RuntimeStatus {
		return &runtimeapi.RuntimeStatus{Conditions: []*runtimeapi.RuntimeCondition{
			{Type: runtimeapi.RuntimeReady, Status: runtime},
			{Type: runtimeapi.NetworkReady, Status: network, Reason: "NoConfig"},
			{Type: "ContainerdHasNoDeprecationWarnings", Status: false},
		}}
	}
	if err := checkConditions(reported(true, true)); err != nil {
		t.Error(err)
	}
	for _, s := range []*runtimeapi.RuntimeStatus{nil, reported(false, true), reported(true, false)} {
		if checkConditions(s) == nil {
			t.Errorf("%v counts as ready", s)
		}
	}
}
