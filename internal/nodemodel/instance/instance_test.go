package instance_test

import (
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

func pick() (netip.Prefix, error) { return netip.MustParsePrefix("10.85.7.0/24"), nil }

func TestIdentityIsCreatedOnce(t *testing.T) {
	root := filepath.Join(t.TempDir(), "node")
	if _, err := instance.Open(root); !errors.Is(err, instance.ErrNone) {
		t.Errorf("Open of an empty directory: %v, want ErrNone", err)
	}
	made, err := instance.OpenOrCreate(root, pick)
	if err != nil {
		t.Fatal(err)
	}
	again, err := instance.OpenOrCreate(root, func() (netip.Prefix, error) {
		t.Error("a subnet was chosen twice")
		return netip.Prefix{}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(again, made, cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
		t.Error(diff)
	}
	if got, want := made.Gateway(), netip.MustParseAddr("10.85.7.1"); got != want {
		t.Errorf("gateway: got %v, want %v", got, want)
	}
	if n := len(made.Bridge()); n > 15 {
		t.Errorf("bridge name has %d bytes, the kernel takes 15", n)
	}
	if n := len(made.Run("containerd.sock.ttrpc")); n > 107 {
		t.Errorf("socket path has %d bytes, the kernel takes 107", n)
	}
}

func TestMoveKeepsTheIdentity(t *testing.T) {
	in, err := instance.OpenOrCreate(t.TempDir(), pick)
	if err != nil {
		t.Fatal(err)
	}
	moved, err := in.Move(netip.MustParsePrefix("10.85.8.0/24"))
	if err != nil {
		t.Fatal(err)
	}
	again, err := instance.Open(in.Root)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(again, moved, cmpopts.EquateComparable(netip.Prefix{})); diff != "" || again.ID != in.ID {
		t.Errorf("ID %s, want %s; %s", again.ID, in.ID, diff)
	}
}

func TestGeneration(t *testing.T) {
	in, err := instance.OpenOrCreate(t.TempDir(), pick)
	if err != nil {
		t.Fatal(err)
	}
	identity := in.Path(instance.IdentityFile)
	if data, _ := os.ReadFile(identity); !strings.Contains(string(data), `"defaults": 8`) || !in.MarksAllVolumes() {
		t.Errorf("a new instance has %s, and marks all volumes: %t", data, in.MarksAllVolumes())
	}

	if err := os.WriteFile(identity, []byte(`{"version": 1, "id": "ab12cd", "subnet": "10.85.7.0/24"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	old, err := instance.OpenOrCreate(in.Root, pick)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := old.Move(netip.MustParsePrefix("10.85.8.0/24")); err != nil {
		t.Fatal(err)
	}
	if again, err := instance.Open(in.Root); err != nil || again.MarksAllVolumes() {
		t.Errorf("an instance without a generation: got %+v, %v", again, err)
	}
}

func TestOpenRejects(t *testing.T) {
	for name, test := range map[string]struct{ content, want string }{
		"no JSON":        {"{", "is damaged"},
		"nothing in it":  {`{"version": 1}`, "lacks an id or a subnet"},
		"a newer format": {`{"version": 2, "id": "abc"}`, "use that newer version"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			if err := os.WriteFile(filepath.Join(root, "instance.json"), []byte(test.content), 0o644); err != nil {
				t.Fatal(err)
			}
			_, err := instance.Open(root)
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want %q in it", err, test.want)
			}
		})
	}
}

func TestLockOfAnotherContainer(t *testing.T) {
	in, err := instance.OpenOrCreate(t.TempDir(), pick)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(in.Path("up.lock"))
	if err != nil {
		t.Fatal(err)
	}
	lock, err := filelock.Take(f)
	if err != nil {
		t.Fatal(err)
	}
	if err := in.CheckLocal(); err != nil {
		t.Errorf("the lock of an earlier release: %v", err)
	}
	const otherNamespace = 1
	if err := lock.Label(otherNamespace); err != nil {
		t.Fatal(err)
	}
	if err := in.CheckLocal(); !errors.Is(err, instance.ErrRunning) {
		t.Errorf("the lock of another namespace: got %v, want ErrRunning", err)
	}
	if err := lock.Close(); err != nil {
		t.Fatal(err)
	}
	if err := in.CheckLocal(); err != nil {
		t.Errorf("a released lock: %v", err)
	}
}

func TestLock(t *testing.T) {
	in, err := instance.OpenOrCreate(t.TempDir(), pick)
	if err != nil {
		t.Fatal(err)
	}
	release, err := in.Lock()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := in.Lock(); !errors.Is(err, instance.ErrRunning) {
		t.Errorf("second Lock: %v, want ErrRunning", err)
	}
	if err := in.CheckLocal(); err != nil {
		t.Errorf("CheckLocal: %v", err)
	}
	if pid, running := in.Running(); !running || pid == "unknown" {
		t.Errorf("Running: %q, %v", pid, running)
	}
	if err := release(); err != nil {
		t.Fatal(err)
	}
	if _, running := in.Running(); running {
		t.Error("still running after release")
	}
}
