//go:build full

package runtimehost

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/boltfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// zeroPages overwrites all but the header of a database.
func zeroPages(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	clear(data[2*os.Getpagesize():])
	return os.WriteFile(path, data, 0o600)
}

func TestDamagedDatabase(t *testing.T) {
	cfg := testConfig(t, "damaged")
	s := cfg.store()
	needed := func() []string { return []string{DemoImage, "reg.example/app:1"} }
	h, stop := run(t, cfg)
	dial(t, h).pod("first", nil, "serve")
	if problems := h.DatabaseProblems(t.Context(), needed); problems != nil {
		t.Errorf("a new node: %v", problems)
	}
	stop()

	// containerd dies, and its container keeps running.
	pid := containerdPID(t, cfg)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	awaitExit(t, pid)
	testkit.Eventually(t, "the database is intact and unlocked", func() error { return CheckDatabase(cfg.RootDir) })
	if err := zeroPages(s.metadataDB()); err != nil {
		t.Fatal(err)
	}
	err := New(cfg).Run(t.Context())
	if !errors.Is(err, boltfile.ErrDamaged) || !strings.Contains(err.Error(), `"holdfast down"`) || !missing(s.damagedDir()) {
		t.Fatalf("with a running container: got %v", err)
	}

	for name, damage := range map[string]func() error{
		"metadata":       func() error { return zeroPages(s.metadataDB()) },
		"snapshots":      func() error { return zeroPages(s.snapshotDB()) },
		"snapshots lost": func() error { return os.Truncate(s.snapshotDB(), 0) },
	} {
		if err := h.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := damage(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(s.damagedDir()); err != nil {
			t.Fatal(err)
		}
		h, stop := run(t, cfg)
		dial(t, h).pod("web", nil, "serve")
		problems := h.DatabaseProblems(t.Context(), needed)
		if len(problems) != 1 || !strings.HasSuffix(problems[0].Message, "again: reg.example/app:1") {
			t.Errorf("%s: got %v", name, problems)
		}
		if files, err := names(s.damagedDir()); len(files) != 2 {
			t.Errorf("%s: set aside %v, %v; want both databases", name, files, err)
		}
		stop()
	}
}
