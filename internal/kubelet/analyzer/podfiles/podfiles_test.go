package podfiles

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A node fakes the status cache and the runtime. Each pod runs the containers id-a and id-b.
type node struct {
	binds map[string][]ephemeral.Bind // by container ID
	calls atomic.Int64
}

func (*node) Get(types.UID) (*observed.Status, error) {
	return &observed.Status{Containers: []observed.ContainerStatus{
		{ID: "id-a", SandboxID: "id-s", State: observed.Running},
		{ID: "id-b", SandboxID: "id-s", State: observed.Running},
		{ID: "id-exited", SandboxID: "id-s", State: observed.Exited},
	}}, nil
}

func (n *node) ContainerLayout(_ context.Context, id string) (ephemeral.Layout, error) {
	n.calls.Add(1)
	return ephemeral.Layout{Binds: n.binds[id]}, nil
}

func (n *node) config(dir string, pods ...*v1.Pod) Config {
	return Config{
		Dir: dir, Pods: func() []*v1.Pod { return pods }, Statuses: n, Runtime: n, Walks: new(walks.Scheduler),
		Processes: func(*v1.Pod, string) ([]int, error) { return nil, nil }, Log: slog.New(slog.DiscardHandler),
	}
}

func podOf(uid types.UID) *v1.Pod { return &v1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}} }

func write(t *testing.T, path string) string {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, bytes.Repeat([]byte("x"), 8192), 0o644)); err != nil {
		t.Fatal(err)
	}
	return path
}

// The kubelet's and the runtime's files count, each once. A hostPath does not.
func TestFiles(t *testing.T) {
	dir, pod := t.TempDir(), podOf("u")
	write(t, criconfig.HostsPath(dir, "u"))
	write(t, filepath.Join(criconfig.ContainerDir(dir, "u", "a"), "0"))
	write(t, filepath.Join(criconfig.ContainerDir(dir, "u", "b"), "3"))
	hostname := ephemeral.Bind{HostPath: write(t, dir+"/sandboxes/id-s/hostname"), ContainerPath: "/etc/hostname"}
	n := &node{binds: map[string][]ephemeral.Bind{
		"id-a": {hostname, {HostPath: filepath.Dir(write(t, dir+"/containers/id-a/volumes/1/f")), ContainerPath: "/data"}},
		"id-b": {hostname, {HostPath: write(t, dir+"/host/f"), ContainerPath: "/host"}},
	}}
	want, wantVolume := []string{"/etc/hosts", "termination messages", "/etc/hostname"}, uint64(2)
	if !isOnDisk(dir) { // the runtime's files in memory do not count
		want, wantVolume = want[:2], 0
	}
	s := scanner{cfg: new(n.config(dir, pod))}
	for range 2 {
		u, _, err := s.scan(t.Context(), pod)
		var got []string
		for _, f := range u.Files {
			if f.Bytes > 0 {
				got = append(got, f.Name)
			}
		}
		switch {
		case err != nil:
			t.Error(err)
		case !slices.Equal(got, want):
			t.Errorf("files with content: got %q, want %q", got, want)
		case u.Files[1].Inodes != 2:
			t.Errorf("inodes of the second file: got %v, want 2", u.Files[1].Inodes)
		case u.ImageVolumes["id-a"].Inodes != wantVolume:
			t.Errorf("inodes of a's image volume: got %v, want %v", u.ImageVolumes["id-a"].Inodes, wantVolume)
		case u.ImageVolumes["id-b"].Inodes != 0:
			t.Errorf("inodes of b's image volume: got %v, want 0", u.ImageVolumes["id-b"].Inodes)
		}
	}
	if calls := n.calls.Load(); calls != 2 {
		t.Errorf("%d calls to the runtime, want one for each running container", calls)
	}
}

func TestPlace(t *testing.T) {
	layer := diskusage.Mount{Minor: 50, Type: "overlay", Root: "/"}
	running := []*container{{id: "id-a", layer: layer, volumes: []ephemeral.Bind{{}}}, {id: "id-b"}}
	disk := func(root string) diskusage.Mount { return diskusage.Mount{Major: 8, Type: "ext4", Root: root} }
	for name, test := range map[string]struct {
		mount diskusage.Mount
		want  ephemeral.DeletedFile
	}{
		"the layer":              {layer, ephemeral.DeletedFile{ContainerID: "id-a"}},
		"an image's volume":      {disk("/containers/id-a/volumes/1"), ephemeral.DeletedFile{ContainerID: "id-a"}},
		"an emptyDir":            {disk("/kubelet/pods/u/volumes/kubernetes.io~empty-dir/v"), ephemeral.DeletedFile{Volume: "v"}},
		"a subPath":              {disk("/pods/u/volumes/kubernetes.io~empty-dir/v/sub"), ephemeral.DeletedFile{Volume: "v"}},
		"another pod's emptyDir": {mount: disk("/pods/other/volumes/kubernetes.io~empty-dir/v")},
		"a nested container":     {mount: diskusage.Mount{Minor: 51, Type: "overlay", Root: "/"}},
		"a claim":                {mount: disk("/")},
	} {
		if got, ok := place(podOf("u"), running, test.mount); got != test.want || ok != (test.want != ephemeral.DeletedFile{}) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, ok, test.want)
		}
	}
}

// A measurement that hangs delays the next pod once, and is not started again.
func TestHungPod(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		var hung atomic.Int64
		cfg := new(node).config(dir, podOf("hung"), podOf("healthy"))
		cfg.Processes = func(pod *v1.Pod, _ string) ([]int, error) {
			if pod.UID == "hung" {
				hung.Add(1)
				<-release
			}
			return nil, nil
		}
		m := New(cfg)
		testkit.Run(t, m.Run)
		time.Sleep(time.Hour)
		if age := time.Since(m.Usage("healthy").Time); age > period+checkInterval {
			t.Errorf("the healthy pod's usage is %v old", age)
		}
		now := time.Now()
		m.Refresh(t.Context(), cfg.Pods()...)
		if at := m.Usage("healthy").Time; !at.Equal(now) || hung.Load() != 1 {
			t.Errorf("refreshed after %v, with %d measurements of the hung pod", at.Sub(now), hung.Load())
		}
	})
}
