package ondemand

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func link(t *testing.T, target string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "link")
	testkit.Must(t, os.Symlink(target, path))
	return path
}

func TestNoDeletionWhileInUse(t *testing.T) {
	usedByPV := func(t *testing.T, n singleNode, path string) func() {
		testkit.Must(t, n.client.Tracker().Add(hostPathPV(link(t, path))))
		return func() {
			testkit.Must(t, n.client.CoreV1().PersistentVolumes().Delete(t.Context(), "manual", metav1.DeleteOptions{}))
		}
	}
	for name, use := range map[string]func(t *testing.T, n singleNode, dir string) (stop func()){
		"a pod that has left the API": func(t *testing.T, n singleNode, _ string) func() {
			pod := filepath.Join(n.podsDir, "uid")
			testkit.Must(t, os.MkdirAll(filepath.Join(pod, "volumes", "kubernetes.io~local-volume", "pvc-data"), 0o700))
			return func() { testkit.Must(t, os.RemoveAll(pod)) }
		},
		"a mount in another namespace": func(t *testing.T, _ singleNode, dir string) func() {
			testenv.Need(t, "root")
			cmd := exec.Command("sh", "-c", `mount --bind "$0" "$1" && echo && exec cat`, dir, t.TempDir())
			cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
			stdin, err := cmd.StdinPipe()
			testkit.Must(t, err)
			stdout, err := cmd.StdoutPipe()
			testkit.Must(t, err)
			testkit.Must(t, cmd.Start())
			_, err = stdout.Read(make([]byte, 1))
			testkit.Must(t, err)
			return func() { testkit.Must(t, stdin.Close()); testkit.Must(t, cmd.Wait()) }
		},
		"a PV by another path": usedByPV,
		"a PV inside":          func(t *testing.T, n singleNode, dir string) func() { return usedByPV(t, n, dir+"/sub") },
		"a PV above":           func(t *testing.T, n singleNode, dir string) func() { return usedByPV(t, n, dir+"/../..") },
		"a pool inside": func(t *testing.T, n singleNode, dir string) func() {
			local := n.currentClasses()["local"]
			n.SetClasses(map[string]dirpool.Class{"local": local, "nested": {HostDir: link(t, dir+"/sub")}})
			if settle(); !strings.Contains(fmt.Sprint(n.Entries()), "overlap through a link") {
				t.Errorf("the overlap is not reported: %+v", n.Entries())
			}
			return func() { n.SetClasses(map[string]dirpool.Class{"local": local}) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := startSingleNode(t, dirpool.Class{HostDir: t.TempDir()}, assignedClaim("data", "1Mi"), assignedClaim("neighbour", "1Mi"))
				dir := n.pv(t, "data").Spec.Local.Path
				writeMarker(t, dir+"/sub", "data")
				stop := use(t, n, dir)
				n.release(t, "data")
				switch got := n.entry("data"); {
				case got.State != lifecycle.StateReleased:
					t.Errorf("while in use: state: got %v, want %v", got.State, lifecycle.StateReleased)
				case !strings.Contains(got.Reason, "in use"):
					t.Errorf("while in use: the reason %q does not say so", got.Reason)
				case readMarker(dir+"/sub") == "":
					t.Error("while in use: the data is gone")
				}
				stop()
				time.Sleep(syncPeriod)
				if settle(); n.pv(t, "data") != nil || readMarker(dir+"/sub") != "" {
					t.Errorf("after the last use: got %+v, want the volume deleted", n.entry("data"))
				}
			})
		})
	}
}

func TestBlockedDeletionListsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startSingleNode(t, dirpool.Class{HostDir: t.TempDir()}, assignedClaim("data", "1Mi"))
		testkit.Must(t, n.client.Tracker().Add(hostPathPV(n.pv(t, "data").Spec.Local.Path)))
		n.release(t, "data")
		n.client.ClearActions()
		time.Sleep(5 * syncPeriod)
		settle()
		for _, action := range n.client.Actions() {
			if action.Matches("list", "persistentvolumes") {
				t.Fatal("a retry listed all PersistentVolumes")
			}
		}
		if got := n.entry("data"); !strings.Contains(got.Reason, "PersistentVolume manual") {
			t.Errorf("got %+v, want the deletion blocked", got)
		}
	})
}

func TestVolumeThatFillsTheDisk(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	testkit.Must(t, unix.Mount("pool", dir, "tmpfs", 0, "size=10m"))
	t.Cleanup(func() { testkit.Must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	synctest.Test(t, func(t *testing.T) {
		n := startSingleNode(t, dirpool.Class{HostDir: dir}, assignedClaim("large", "1Mi"), assignedClaim("small", "1Mi"))
		writeMarker(t, n.entry("small").Path, "data")
		file, err := os.Create(filepath.Join(n.entry("large").Path, "file"))
		testkit.Must(t, err)
		defer file.Close()
		for _, step := range []struct {
			size int64
			wait time.Duration
			want string
		}{{5 * mebibyte, syncPeriod, ""}, {9 * mebibyte, syncPeriod, "default/large (size 1Mi) used 9Mi at "}, {0, warningCheckPeriod, ""}} {
			testkit.Must(t, file.Truncate(0))
			_, err := io.CopyN(io.NewOffsetWriter(file, 0), rand.Reader, step.size)
			testkit.Must(t, err)
			time.Sleep(step.wait)
			settle()
			switch got := n.entry("large").Warning; {
			case (got == "") != (step.want == "") || !strings.Contains(got, step.want):
				t.Errorf("with %d bytes: got the warning %q, want %q", step.size, got, step.want)
			case n.entry("small").Warning != "":
				t.Errorf("with %d bytes: the small volume's warning: got %q, want none", step.size, n.entry("small").Warning)
			}
		}

		if _, err := io.Copy(file, rand.Reader); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the filesystem: %v", err)
		}
		time.Sleep(syncPeriod)
		settle()
		if p, _ := n.entry("large").Problem(); p.Code != health.VolumeFull || !p.IsError() {
			t.Errorf("on a full filesystem: got %+v, want the error VolumeFull", p)
		}
	})
}
