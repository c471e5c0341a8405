package lastrun

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
)

func TestRecord(t *testing.T) {
	root := t.TempDir()
	if r, ok := Read(root); ok {
		t.Errorf("a node that never ran has the record %+v", r)
	}
	Begin(root)
	Finish(root, Signal, errors.New(strings.Repeat("é", maxError)))
	if r, ok := Read(root); !ok || r.End != Failed || len(r.Error) != maxError {
		t.Errorf("after an error: got %+v, %t", r, ok)
	}
	Begin(root)
	Finish(root, Down, nil)
	if r, ok := Read(root); !ok || r.End != Down || r.Error != "" || r.Rebooted || r.PID != os.Getpid() {
		t.Errorf("after a shorter record: got %+v, %t", r, ok)
	}
}

func TestCrash(t *testing.T) {
	const variable = "HOLDFAST_TEST_CRASH_IN"
	if root := os.Getenv(variable); root != "" {
		Begin(root)
		go panic("out of range")
		select {}
	}
	root := t.TempDir()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestCrash$")
	child.Env = append(os.Environ(), variable+"="+root)
	if out, err := child.CombinedOutput(); err == nil {
		t.Fatalf("the child did not crash:\n%s", out)
	}
	if r, ok := Read(root); !ok || r.End != Unrecorded || r.Crash != "panic: out of range" {
		t.Errorf("got %+v, %t", r, ok)
	}
}
