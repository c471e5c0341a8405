//go:build guest

package guest_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/guest/wire"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/runner/hostgaps"
)

// TestParts runs package tests under cgroup v2, on disks with project quota.
func TestParts(t *testing.T) {
	testenv.Need(t, "runtime", "qemu-system-x86_64")
	table, err := hostgaps.Read(filepath.Join("..", "runner", "host-gaps.txt"))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"/opt/holdfast/runtime": testenv.RuntimeDir(t)}
	programs := t.TempDir()
	for _, p := range parts {
		name := strings.ReplaceAll(p.pkg, "/", "-")
		program := filepath.Join(programs, name)
		if err := guest.Compile(t.Context(), program, "test", "-c", "-vet=off", "-tags", "full", "github.com/holdfast-dev/holdfast/"+p.pkg); err != nil {
			t.Fatal(err)
		}
		dir := "/src/" + p.pkg // where go test would run it
		files[dir+"/test"] = program
		if data := filepath.Join("..", "..", p.pkg, "testdata"); exists(data) {
			files[dir+"/testdata"] = data
		}
	}
	m := newMachine(t, guest.Config{Files: files, Disks: []wire.Disk{
		{MiB: 2048, FS: "ext4", Mount: "/var/tmp"},
		{MiB: 256, FS: "ext4", Mount: "/quota/ext4", Options: "prjquota", MkfsArgs: []string{"-O", "quota,project", "-E", "quotatype=prjquota"}},
		{MiB: 512, FS: "xfs", Mount: "/quota/xfs", Options: "prjquota"},
	}})
	boot(t, m)
	sh(t, m, "touch /etc/resolv.conf") // containerd copies it for a pod that has none of its own
	for _, p := range parts {
		t.Run(p.pkg, func(t *testing.T) {
			argv := []string{"sh", "-ec", `cd "$0"; exec ./test -test.v -test.run "$1" -test.timeout 20m`, "/src/" + p.pkg, p.run}
			result, err := m.Run(t.Context(), guest.Command{Argv: argv, Timeout: 21 * time.Minute, Env: []string{
				"TMPDIR=/var/tmp", "HOLDFAST_LAYER=guest", "HOLDFAST_RUNTIME_DIR=/opt/holdfast/runtime",
				"HOLDFAST_QUOTA_DIRS=/quota/ext4:/quota/xfs",
			}})
			if err != nil {
				t.Fatal(err)
			}
			if result.Code != 0 || !strings.Contains(result.Stdout, "--- PASS: ") {
				t.Fatalf("exit code %d\n%s\ntail of the output:\n%s", result.Code,
					strings.Join(complaint.FindAllString(result.Stdout, -1), "\n"), tail(result.Stdout+result.Stderr, 30_000))
			}
			for _, skipped := range skips(result.Stdout) {
				missing, _ := hostgaps.Missing(skipped)
				if gap, listed := table.Find("guest", missing); listed {
					t.Logf("not run here either: %s\n%s", gap.Reason, skipped)
					continue
				}
				t.Errorf("skipped, and no gap of host guest in the table:\n%s", skipped)
			}
		})
	}
}

// complaint matches the first line of a test's log message; a daemon log that follows may be too
// long to show.
var complaint = regexp.MustCompile(`(?m)^\s+\w+_test\.go:\d+: .*$`)

// tail returns the last n bytes of a command's output.
func tail(s string, n int) string { return s[max(0, len(s)-n):] }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
