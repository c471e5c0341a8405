package claimdata

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A recordingAgent grants every hold.
type recordingAgent struct{ requests []FreezeRequest }

func (a *recordingAgent) Freeze(ctx context.Context, r FreezeRequest, use func(context.Context, []string) error) error {
	a.requests = append(a.requests, r)
	return use(ctx, nil)
}

func (*recordingAgent) Scratch(context.Context, string) (func(), error) { return func() {}, nil }

func TestHoldCoversSharedDirectories(t *testing.T) {
	n := newTestNode(t)
	v := n.hostPath("db", "srv/db", oldFiles())
	n.hostPath("parent", "srv", files{})
	n.hostPath("child", "srv/db/wal", files{})
	n.hostPath("sibling", "srv/db2", files{})
	testkit.Must(t, os.Symlink("srv/db", n.path("link")))
	n.hostPath("linked", "link", nil)
	want := []string{"shop/db", "shop/child", "shop/linked", "shop/parent"}

	agent := &recordingAgent{}
	_, _, err := n.read(v, SessionConfig{Agent: agent})
	testkit.Must(t, err)
	a := archiveOf(v)
	plan, err := n.open(SessionConfig{Agent: agent}).Plan(t.Context(), a.targets(v), PlanOptions{Conflict: Overwrite})
	testkit.Must(t, err)
	testkit.Must(t, plan.Apply(t.Context(), a))

	if len(agent.requests) != 2 {
		t.Fatalf("got the holds %+v, want one for each operation", agent.requests)
	}
	for i, hold := range agent.requests {
		if !slices.Equal(hold.Claims, want) || hold.Exclusive != (i == 1) {
			t.Errorf("hold %d: got %+v, want the claims %q", i, hold, want)
		}
	}
}

// startContainer starts a process with a root directory of its own, in which dir is mounted.
func startContainer(t *testing.T, dir, options string) {
	t.Helper()
	root := t.TempDir()
	ready := filepath.Join(t.TempDir(), "ready")
	script := `mount -t tmpfs root "$1" && mkdir "$1/data" "$1/old" && mount -o "bind,$3" "$2" "$1/data" &&
		exec 3>"$4" && cd "$1" && pivot_root . old && echo >&3 && read -r _`
	cmd := exec.Command("sh", "-c", script, "sh", root, dir, options, ready)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	testkit.Must(t, err)
	testkit.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = stdin.Close()
		_ = cmd.Wait() // read fails at the end of its input
	})
	testkit.Until(t, "the container runs", func() bool {
		info, err := os.Stat(ready)
		return err == nil && info.Size() > 0
	})
}

func TestContainerOfAnotherEngine(t *testing.T) {
	testenv.Need(t, "root", "pivot_root")
	for name, test := range map[string]struct {
		dir, options string
		inUse        bool
	}{
		"has the directory":    {"srv/db", "rw", true},
		"has a part of it":     {"srv/db/wal", "rw", true},
		"can only read it":     {"srv/db", "ro", false},
		"has one of like name": {"srv/db2", "rw", false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			v := n.hostPath("db", "srv/db", oldFiles())
			files{}.write(t, n.path(test.dir))
			startContainer(t, n.path(test.dir), test.options)

			_, _, err := n.read(v, SessionConfig{})
			testkit.Must(t, err)
			if warned := strings.Contains(n.steps[0], "may change while it is read"); warned != test.inUse {
				t.Errorf("a backup says %q", n.steps)
			}
			err = n.restore(archiveOf(v), Overwrite, v)
			if test.inUse {
				wantError(t, err, "in use by a container on this host")
			} else {
				testkit.Must(t, err)
			}
		})
	}
}

func TestOnlyTheOwnerIsRead(t *testing.T) {
	for name, test := range map[string]struct {
		spoil func(*testNode, *Volume)
		says  string
	}{
		"the record names a later claim": {func(n *testNode, v *Volume) {
			testkit.Must(n.t, updateRecord(n.pool(), v.dirName(), func(r *dirpool.Record) {
				r.Claim = "blog/db"
				r.ClaimUID = "later"
				r.FormerClaims = []types.UID{v.ClaimUID}
			}))
		}, "contains the data of claim blog/db"},
		"the pool is another node's": {func(n *testNode, _ *Volume) {
			testkit.Must(n.t, dirpool.Node{ID: "other"}.Register(n.pool()))
		}, "belongs to the node other"},
		"the provisioner holds it": {func(_ *testNode, v *Volume) {
			v.pv.Annotations = map[string]string{"holdfast.dev/condition": "VolumeStale"}
		}, "is held"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.setClass(dirpool.Class{HostDir: n.path("pool")})
			v := n.directory("db", oldFiles())
			test.spoil(n, v)
			_, _, err := n.read(v, SessionConfig{})
			wantError(t, err, test.says)
			wantError(t, n.restore(archiveOf(v), Overwrite, v), test.says)
			wantFiles(t, v.Path, oldFiles())
		})
	}
}

func TestSurveyRecordsWhenTheDirectoryWasCreated(t *testing.T) {
	n := newTestNode(t)
	v := n.hostPath("db", "srv/db", oldFiles())
	testkit.Must(t, os.Chtimes(v.Path, time.Unix(1, 0), time.Unix(1, 0)))
	_, _, err := n.read(v, SessionConfig{})
	testkit.Must(t, err)

	want, err := exec.CommandContext(t.Context(), "stat", "--format=%W", v.Path).Output()
	testkit.Must(t, err)
	// stat prints 0 if the filesystem does not record the time.
	if got := fmt.Sprintln(max(v.Created.Unix(), 0)); got != string(want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAllOtherDataIsNamed(t *testing.T) {
	n := newTestNode(t)
	n.directory("db", oldFiles())
	n.bind("nfs", corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/"}}).pv.Spec.HostPath = nil
	n.addVolume("pvc-2_shop_cart", dirpool.Record{Claim: "shop/cart", Kept: true}, oldFiles())
	n.addVolume("pvc-3_shop_tmp", dirpool.Record{Claim: "shop/tmp", Ephemeral: true}, oldFiles())
	n.addVolume("pvc-4_shop_gone", dirpool.Record{Claim: "shop/gone"}, oldFiles())
	testkit.Must(t, n.pool().Delete("pvc-4_shop_gone", "pvc-4_shop_gone", 0))

	volumes, omitted := n.objects.List()
	omitted = append(omitted, New(n.cfg).Unbound(t.Context(), n.objects)...)
	want := []string{"claim shop/nfs: PersistentVolume pvc-nfs is neither", "pvc-2_shop_cart/data: it contains data of claim shop/cart", "the trash, which has former data of shop/gone"}
	if len(volumes) != 1 || len(omitted) != len(want) {
		t.Fatalf("got %v and the omissions %q", volumes, omitted)
	}
	for i, text := range want {
		if !strings.Contains(omitted[i].String(), text) {
			t.Errorf("got %q, want %q", omitted[i], text)
		}
	}
}

func TestConfinedNodeWritesInsideItsRoot(t *testing.T) {
	n := newTestNode(t)
	v := n.hostPath("photos", "photos", oldFiles())
	n.cfg.ConfineDir = n.path("root/host-volumes")
	for _, target := range []*Volume{fromBackup(v), v} {
		testkit.Must(t, n.restore(archiveOf(v), Overwrite, target))
		wantFiles(t, v.Path, oldFiles())
		wantFiles(t, filepath.Join(n.cfg.ConfineDir, v.Path), newFiles())
	}
}

func TestConfinePod(t *testing.T) {
	n := newTestNode(t)
	n.cfg.ConfineDir = n.path("root/host-volumes")
	files{}.write(t, n.path("present"))
	for _, test := range []struct {
		path               string
		ownData            bool
		confined, readOnly bool
	}{
		{path: "present", ownData: true, confined: true},
		{path: "present", readOnly: true},
		{path: "absent", confined: true},
		{path: "root/volumes/pvc-1/data", ownData: true},
	} {
		path, readOnly := New(n.cfg).ConfinePod(n.path(test.path), test.ownData)
		if fspath.Within(path, n.cfg.ConfineDir) != test.confined || readOnly != test.readOnly {
			t.Errorf("%+v: got %s, read-only: %t", test, path, readOnly)
		}
	}
}

// A backup of many claims reads each mount table once, and must still notice all that changes meanwhile.
func TestSessionReusesMountTables(t *testing.T) {
	testenv.Need(t, "root", "pivot_root")
	n := newTestNode(t)
	v := n.hostPath("db", "srv/db", oldFiles())
	s := n.open(SessionConfig{})
	synctest.Test(t, func(t *testing.T) { // The tables do not age.
		if first, second := s.mounts(), s.mounts(); first.All[0] != second.All[0] {
			t.Error("an unchanged mount table was read again")
		}
		disktest.Tmpfs(t, n.path("disk"))
		if got := s.mounts().PointOf(n.path("disk")); got != n.path("disk") {
			t.Errorf("a new mount has the mount point %s", got)
		}
	})

	s.containers.List()
	startContainer(t, v.Path, "rw")
	_, err := s.freezeRequest(v, place{path: v.Path})
	testkit.Must(t, err)
	n.wantStep("may change while it is read")
}
