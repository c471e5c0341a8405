package cleaner

import (
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestResolve(t *testing.T) {
	command := func(argv ...string) Spec { return Spec{Command: argv} }
	for _, tc := range []struct {
		spec, want Spec
		badField   string
	}{
		{want: Spec{Method: Discard}},
		{spec: command("/scripts/quick_reset.sh"), want: Spec{Method: Reset}},
		{spec: command("/scripts/blkdiscard.sh"), want: Spec{Method: Discard}},
		{spec: command("/scripts/dd_zero.sh", "2"), want: Spec{Method: Zero, Passes: 2}},
		{spec: command("/scripts/shred.sh"), want: Spec{Method: Random, Passes: 3}},
		{spec: command("/scripts/shred.sh", "0"), want: Spec{Method: Zero}},
		{spec: command("/scripts/mine.sh"), want: Spec{Method: Command, Command: []string{"/scripts/mine.sh"}}},
		{spec: command("/scripts/shred.sh", "-1"), badField: "command"},
		{spec: command("/scripts/fsclean.sh"), badField: "method"},
		{spec: Spec{Method: "burn"}, badField: "method"},
		{spec: Spec{Method: Command}, badField: "command"},
		{spec: Spec{Method: Zero, Command: []string{"true"}}, badField: "command"},
		{spec: Spec{Method: Discard, Passes: 2}, badField: "passes"},
		{spec: Spec{Method: Mkfs, FSType: "../x"}, badField: "fsType"},
	} {
		got, err := tc.spec.resolve(diskprobe.Block)
		if err != nil && !strings.HasPrefix(err.Error(), tc.badField+":") {
			t.Errorf("%+v: got the error %v, want one only about the field %q", tc.spec, err, tc.badField)
		}
		if err == nil && !cmp.Equal(got, tc.want) {
			t.Errorf("%+v: got %+v, want %+v", tc.spec, got, tc.want)
		}
	}
}

func TestReplacedScriptIsRun(t *testing.T) {
	for program := range scriptSpecs {
		if !stockScript(program, func(string) ([]byte, error) { return os.ReadFile("." + program) }) {
			t.Errorf("the shipped %s is not recognized", program)
		}
		if stockScript(program, func(string) ([]byte, error) { return []byte("#!/bin/sh\n"), nil }) ||
			stockScript(program, func(string) ([]byte, error) { return nil, fs.ErrPermission }) {
			t.Errorf("a user's %s is mistaken for the shipped one", program)
		}
	}
}

// TestScripts runs the scripts as a cleanup Job does, and verifies the result as the provisioner
// does.
func TestScripts(t *testing.T) {
	testkit.DependOn(t, "scripts")
	for program, spec := range scriptSpecs {
		t.Run(program[len("/scripts/"):], func(t *testing.T) {
			run := func(path string, args ...string) (string, error) {
				cmd := exec.Command("."+program, args...)
				cmd.Env = append(os.Environ(), "LOCAL_PV_BLKDEVICE="+path, "LOCAL_PV_FILESYSTEM="+path)
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			if out, err := run("", "-h"); err != nil || !strings.HasPrefix(out, "Usage:") {
				t.Errorf("-h: got %q, %v", out, err)
			}
			if out, err := run(""); err == nil || !strings.Contains(out, "must name") {
				t.Errorf("without a volume: got %q, %v", out, err)
			}
			d, path := soiled(t), t.TempDir()
			disktest.Mkfs(t, "ext4", d.Path)
			disktest.Mount(t, d.Path, path, "ext4")
			soil(t, path+"/.hidden", 64)
			if spec.Method != Remove {
				if out, err := run(d.Path); err == nil || !strings.Contains(out, "in use") {
					t.Errorf("on a mounted device: got %q, %v", out, err)
				}
				disktest.Unmount(t, path)
				path = d.Path
			}
			req := request(t, path, Spec{Command: []string{program}})
			if out, err := run(path); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			_, err := newCleaner().Verify(t.Context(), req)
			testkit.Must(t, err)
		})
	}
}

// This is the script that a Job runs by default.
func TestDiscardScriptLeavesNothing(t *testing.T) {
	for name, tc := range map[string]struct {
		fsType     string
		blkdiscard string // replaces the real one, so that the script must overwrite
	}{
		"discards":            {fsType: "tmpfs"},
		"cannot discard":      {fsType: "ramfs"},
		"ignores the request": {fsType: "tmpfs", blkdiscard: "exit 0"},
		"cannot zero":         {fsType: "tmpfs", blkdiscard: "exit 1"},
	} {
		t.Run(name, func(t *testing.T) {
			d, bin := inMemory(t, tc.fsType, 4*mib), t.TempDir()
			testkit.Must(t, os.WriteFile(d.Path, append(make([]byte, 3*mib), secret...), 0o600))
			overwrites := tc.blkdiscard != ""
			if overwrites {
				testkit.Must(t, os.WriteFile(bin+"/blkdiscard", []byte("#!/bin/sh\n"+tc.blkdiscard), 0o700))
			}
			cmd := exec.Command("scripts/blkdiscard.sh")
			cmd.Env = []string{"LOCAL_PV_BLKDEVICE=" + d.Path, "PATH=" + bin + ":" + os.Getenv("PATH")}
			out, err := cmd.CombinedOutput()
			if err != nil || strings.Contains(string(out), "shred:") != overwrites {
				t.Errorf("got %q, %v, want it to overwrite: %v", out, err, overwrites)
			}
			if holdsSecret(t, d.Path) {
				t.Error("data is left")
			}
		})
	}
}
