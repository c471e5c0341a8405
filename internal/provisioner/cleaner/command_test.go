package cleaner

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func shell(script string) Spec { return Spec{Command: []string{"sh", "-ec", script}} }

func TestCommand(t *testing.T) {
	for _, tc := range []struct {
		name, script string
		mount        bool
		want         string // in what was verified, or in the error
	}{
		{"opens the device exclusively", `[ -L "$LOCAL_PV_BLKDEVICE" ]; wipefs --lock -a "$LOCAL_PV_BLKDEVICE"; blkdiscard "$LOCAL_PV_BLKDEVICE"`, false, VerifiedNoSignature},
		{"leaves a new filesystem", `mkfs.ext4 -qF "$LOCAL_PV_BLKDEVICE"`, false, VerifiedExitStatus},
		{"does nothing", `true`, false, ErrNotClean.Error()},
		{"fails", `echo "$INHERITED"; printf two >&2; exit 3`, false, "exit status 3; its last output: one\ntwo"},
		{"loses the device", `rm "$LOCAL_PV_BLKDEVICE"`, false, "after sh"},
		{"empties a mount", `rm "$LOCAL_PV_FILESYSTEM/.file"`, true, VerifiedEmpty},
		{"misses a file", `true`, true, ErrNotClean.Error()},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Setenv("INHERITED", "one")
			path := t.TempDir() + "/volume"
			if tc.mount {
				disktest.Tmpfs(t, path)
				soil(t, path+"/.file", 64)
			} else {
				disktest.Link(t, soiled(t).Path, path)
			}
			report, err := newCleaner().Clean(t.Context(), request(t, path, shell(tc.script)))
			failedAsWanted := err != nil && strings.Contains(err.Error(), tc.want)
			if report.Verified != tc.want && !failedAsWanted {
				t.Errorf("got the verification %q and the error %v, want %q in one of them", report.Verified, err, tc.want)
			}
		})
	}
}

func TestCommandMustLeaveAMountableDevice(t *testing.T) {
	for _, tc := range []struct {
		name, fsType string
		spec         Spec
		want         string // the content afterwards, or a part of the error
	}{
		{"removes only the signature", "", shell(`dd if=/dev/zero of="$LOCAL_PV_BLKDEVICE" count=1`), "nothing"},
		{"formats", "ext4", shell(`mkfs.ext4 -qF "$LOCAL_PV_BLKDEVICE"`), "ext4"},
		{"formats with another type", "xfs", shell(`mkfs.ext4 -qF "$LOCAL_PV_BLKDEVICE"`), "one xfs filesystem"},
		{"leaves swap space", "", shell(`mkswap -f "$LOCAL_PV_BLKDEVICE"`), "no pod could mount"},
		{"mkfs follows the class", "ext2", Spec{Method: Mkfs}, "ext2"},
		{"mkfs contradicts the class", "xfs", Spec{Method: Mkfs, FSType: "ext4"}, "set both to the same"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			req := request(t, soiled(t).Path, tc.spec)
			req.Mounted, req.FSType = true, tc.fsType
			report, err := newCleaner().Clean(t.Context(), req)
			failedAsWanted := err != nil && strings.Contains(err.Error(), tc.want)
			if report.Findings.Content != tc.want && !failedAsWanted {
				t.Errorf("got the content %q and the error %v, want %q in one of them", report.Findings.Content, err, tc.want)
			}
		})
	}
}

func TestUnchangedDeviceIsNotClean(t *testing.T) {
	for _, tc := range []struct {
		name, tenant string // tenant is a script that runs on a device with a signature
		mounted      bool
		want         error
	}{
		{"filesystem", `mkfs.ext4 -qF "$0"`, true, ErrNotClean},
		{"raw data", `dd if=/dev/zero of="$0" count=1 conv=fsync`, false, ErrNotClean},
		{"raw data that the kubelet will format", `dd if=/dev/zero of="$0" count=1 conv=fsync`, true, nil},
		{"blank", `blkdiscard -fz "$0"`, false, nil},
	} {
		for where, run := range map[string]func(*Cleaner, context.Context, Request) (Report, error){
			"in process": (*Cleaner).Clean, "after a Job": (*Cleaner).Verify,
		} {
			t.Run(tc.name+"/"+where, func(t *testing.T) {
				path, inventory := soiled(t).Path, diskprobe.New()
				testkit.Must(t, exec.CommandContext(t.Context(), "sh", "-ec", tc.tenant, path).Run())
				before, err := inventory.Recheck(t.Context(), inventory.Inspect(t.Context(), path))
				testkit.Must(t, err)
				req := request(t, path, shell("true"))
				req.Mounted, req.DirtyDigest = tc.mounted, before.Digest
				if _, err := run(newCleaner(), t.Context(), req); !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
			})
		}
	}
}

func TestEscapedProcessKeepsTheVolumeLocked(t *testing.T) {
	flag := t.TempDir() + "/running" // it ends when this is removed
	t.Setenv("FLAG", flag)
	req := request(t, soiled(t).Path, shell(`
		setsid sh -c 'touch "$FLAG"; while [ -e "$FLAG" ]; do sleep 0.1; done' >/dev/null 2>&1 &
		until [ -e "$FLAG" ]; do sleep 0.01; done`))
	if _, err := newCleaner().Clean(t.Context(), req); !errors.Is(err, diskprobe.ErrUnsafe) {
		t.Errorf("got %v, want %v", err, diskprobe.ErrUnsafe)
	}
}

func TestChildrenDie(t *testing.T) {
	// Each descendant holds the output pipe, so the pipe reaches EOF when the last one exits.
	family := func(ctx context.Context, out *os.File) error {
		cmd := exec.CommandContext(ctx, "sh", "-c", "trap '' TERM; sleep 120 & echo; wait")
		cmd.Stdout = out
		return runTethered(ctx, cmd)
	}
	if os.Getenv("PLAY_THE_AGENT") != "" {
		t.Fatal(family(t.Context(), os.Stdout))
	}
	for name, run := range map[string]func(context.Context, *os.File) error{
		"at the time limit": family,
		"with the agent": func(ctx context.Context, out *os.File) error {
			agent := exec.CommandContext(ctx, "/proc/self/exe", "-test.run=^TestChildrenDie$") // ended by SIGKILL
			agent.Env, agent.Stdout = append(os.Environ(), "PLAY_THE_AGENT=1"), out
			return agent.Run()
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, w, err := os.Pipe()
			testkit.Must(t, err)
			defer r.Close()
			testkit.Must(t, r.SetReadDeadline(time.Now().Add(time.Minute)))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			ended := make(chan error, 1)
			go func() { ended <- errors.Join(run(ctx, w), w.Close()) }()
			_, err = r.Read(make([]byte, 1))
			testkit.Must(t, err)
			cancel()
			if rest, err := io.ReadAll(r); err != nil || len(rest) > 0 {
				t.Errorf("a child lives on: %q, %v", rest, err)
			}
			if err := <-ended; err == nil {
				t.Error("a killed command succeeded")
			}
		})
	}
}

func FuzzOutput(f *testing.F) {
	f.Add([]byte("10%\r20%\r\xff\n"))
	f.Add([]byte(strings.Repeat("é", 5000)))
	f.Fuzz(func(t *testing.T, printed []byte) {
		out := &output{log: slog.New(slog.DiscardHandler)}
		_, err := out.Write(append(printed, "\nthe end"...))
		testkit.Must(t, err)
		switch tail := out.tail(); {
		case len(tail) > tailSize:
			t.Errorf("got %d bytes, want at most %d", len(tail), tailSize)
		case !utf8.ValidString(tail):
			t.Errorf("%q is not valid UTF-8", tail)
		case !strings.HasSuffix(tail, "the end"):
			t.Errorf("%q does not have the end of the output", tail)
		}
	})
}
