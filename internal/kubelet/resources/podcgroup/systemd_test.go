package podcgroup

import (
	"context"
	"errors"
	"os"
	"path"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestNames(t *testing.T) {
	for _, test := range []struct {
		driver       Driver
		parent, want string
	}{
		{Driver{}, "/", "/kubepods/burstable/poda-b/ID"},
		{Driver{Runtime: "cri-o"}, "/x-y", "/x-y/kubepods/burstable/poda-b/crio-ID"},
		{Driver{Systemd: true, Runtime: "containerd"}, "/", "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice/cri-containerd-ID.scope"},
		{Driver{Systemd: true, Runtime: "cri-o"}, "/x-y", "/x_y.slice/x_y-kubepods.slice/x_y-kubepods-burstable.slice/x_y-kubepods-burstable-poda_b.slice/crio-ID.scope"},
	} {
		l := newLayout(test.driver, test.parent)
		group := l.pod(v1.PodQOSBurstable, "a-b")
		if got := path.Join(group, l.container("ID")); got != test.want {
			t.Errorf("%+v: got %s, want %s", test.driver, got, test.want)
		}
		if uid, ok := l.podOf(path.Base(group)); !ok || uid != "a-b" {
			t.Errorf("%s is of pod %q (%v), want a-b", group, uid, ok)
		}
		if uid, ok := l.podOf(path.Base(l.burstable)); ok {
			t.Errorf("%s is mistaken for pod %q", l.burstable, uid)
		}
	}
}

// No cgroup is created until the driver is known.
func TestNothingBeforeTheDriver(t *testing.T) {
	dir, silent := t.TempDir(), errors.New("the runtime is silent")
	m, err := newManager(Config{Driver: func(context.Context) (Driver, error) { return Driver{}, silent }}, tree{dirs: map[string]string{"cpu": dir}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = m.Ensure(t.Context(), podWith("u", nothing))
	if made, _ := os.ReadDir(dir); !errors.Is(err, silent) || len(made) > 0 {
		t.Errorf("got %v and groups %v, want %v and none", err, made, silent)
	}
}
