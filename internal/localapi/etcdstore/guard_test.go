package etcdstore

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"golang.org/x/sys/unix"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// write creates or updates a key through the guard, and reports whether there was space.
func write(ctx context.Context, t *testing.T, s *Store, key string, size int) bool {
	t.Helper()
	client := s.Guard(kubernetes.Client{Client: s.Client()})
	stored, err := client.Get(ctx, KeyPrefix+key, kubernetes.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = client.OptimisticPut(ctx, KeyPrefix+key, make([]byte, size), stored.KV.GetModRevision(), kubernetes.PutOptions{})
	if status, ok := errors.AsType[*apierrors.StatusError](err); ok && status.ErrStatus.Code == http.StatusInsufficientStorage {
		return false
	}
	if err != nil {
		t.Fatal(err)
	}
	return true
}

// fillPastGuard writes directly to etcd until it raises its alarm.
func fillPastGuard(t *testing.T, s *Store) {
	t.Helper()
	client := s.Client()
	for i := 0; ; i++ {
		err := putMany(t, client, fmt.Sprintf("/a/%d", i), 1, 1<<20)
		if errors.Is(err, rpctypes.ErrNoSpace) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		s.guard.commit()
	}
}

// A full store rejects what adds to it, and accepts what keeps its workloads running.
func TestFullStore(t *testing.T) {
	ctx := t.Context()
	s := startStore(t, 16<<20)
	s.SetBootstrapped()
	write(ctx, t, s, "/pods/default/web", 2000)
	for i := 0; write(ctx, t, s, fmt.Sprintf("/configmaps/default/%d", i), 1<<20); i++ {
	}
	if p := s.Shortage(); p == nil || p.Code != health.StoreFull {
		t.Errorf("Shortage() = %v, want StoreFull", p)
	}
	for size := 1 << 16; write(ctx, t, s, "/configmaps/default/0", size); size = (size+1<<16)%(1<<20) + 1 {
	}

	for _, test := range []struct {
		name, key string
		size      int
		want      bool
	}{
		{"a new object", "/pods/default/new", 100, false},
		{"a much larger object", "/pods/default/web", 200_000, false},
		{"a status", "/pods/default/web", 6000, true},
		{"a new EndpointSlice", "/endpointslices/default/web-x", 1000, true},
	} {
		if got := write(ctx, t, s, test.key, test.size); got != test.want {
			t.Errorf("%s: accepted = %t, want %t", test.name, got, test.want)
		}
	}
}

// etcd's alarm survives a restart. 0.2.0 raised it at half of today's size.
func TestOpensAfterAlarm(t *testing.T) {
	dir := t.TempDir()
	cfg := Config{Dir: dir, RunDir: filepath.Join(dir, "run"), quota: 6 << 20, Log: testLog}
	old, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	write(t.Context(), t, old, "/pods/default/web", 2000)
	fillPastGuard(t, old)
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}

	cfg.quota *= 2
	s := open(t, cfg)
	if !write(t.Context(), t, s, "/pods/default/web", 3000) {
		t.Error("a status is rejected")
	}
}

func open(t *testing.T, cfg Config) *Store {
	t.Helper()
	s, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	s.SetBootstrapped()
	return s
}

// A process that takes every free byte exhausts the share of the reserve for routine writes, but
// cannot prevent a deletion.
func TestReserve(t *testing.T) {
	testenv.Need(t, "root")
	ctx, dir := t.Context(), t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=160m"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	s := open(t, Config{Dir: dir, RunDir: filepath.Join(dir, "run"), Log: testLog})
	const pod = "/pods/default/hog"
	write(ctx, t, s, pod, 2000)
	hog, err := os.Create(filepath.Join(dir, "hog"))
	if err != nil {
		t.Fatal(err)
	}
	defer hog.Close()
	fill := func() {
		for block := make([]byte, 1<<20); ; {
			if _, err := hog.Write(block); err != nil {
				return
			}
		}
	}

	accepted := 0
	for fill(); write(ctx, t, s, pod, 2000); fill() {
		accepted++
	}
	if left := s.guard.reserve.size(); accepted == 0 || left != reserveSize/2 {
		t.Errorf("%d routine writes left %d bytes of the reserve, want some writes and half of it", accepted, left)
	}
	deleting := request.WithRequestInfo(ctx, &request.RequestInfo{Verb: "delete"})
	if !write(deleting, t, s, pod, 2100) {
		t.Error("the update that begins a deletion is rejected")
	}
	for range 5 {
		fill()
		if !write(ctx, t, s, pod, 2200) {
			t.Error("an update that follows a deletion is rejected")
		}
	}

	if err := hog.Truncate(0); err != nil {
		t.Fatal(err)
	}
	if err := s.guard.reserve.refill(); err != nil {
		t.Fatal(err)
	}
	if got := s.guard.reserve.size(); got != reserveSize || s.Shortage() != nil {
		t.Errorf("after space was freed, the reserve has %d bytes and Shortage() = %v", got, s.Shortage())
	}
}
