package hostpaths

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func newNode(t *testing.T, host string) *Paths {
	t.Helper()
	root := t.TempDir()
	p := newIn(host, Config{KubeletDir: filepath.Join(root, "kubelet"), LogDir: filepath.Join(root, "logs")})
	t.Cleanup(func() {
		if err := p.Release(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// create creates files below host, and directories for the names that end with a slash.
func create(t *testing.T, host string, names ...string) {
	t.Helper()
	for _, name := range names {
		dir, file := path.Split(name)
		err := os.MkdirAll(filepath.Join(host, dir), 0o755)
		if err == nil && file != "" {
			err = os.WriteFile(filepath.Join(host, name), nil, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// tree lists everything below host.
func tree(t *testing.T, host string) (paths []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(host), ".", func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// warns prepares a pod's hostPath volume, and reports whether the pod gets a warning.
func warns(p *Paths, hostPath string) bool {
	p.Prepare(hostPath)
	return len(p.Problems(func() []*v1.Pod {
		volume := v1.Volume{VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: hostPath}}}
		return []*v1.Pod{{}, {ObjectMeta: metav1.ObjectMeta{Name: "user"}, Spec: v1.PodSpec{Volumes: []v1.Volume{volume}}}}
	})) == 1
}

func TestTwoNodes(t *testing.T) {
	for _, hostPath := range []string{"/var/lib/kubelet/plugins_registry/", "/var/log"} {
		t.Run(filepath.Base(hostPath), func(t *testing.T) {
			if hostPath == varLog {
				testenv.Need(t, "root")
			}
			host := t.TempDir()
			create(t, host, "var/log/", "var/lib/")
			before := tree(t, host)
			first, second := newNode(t, host), newNode(t, host)
			if warns(first, "/var") || warns(first, "/var/lib/kubelet-data") || !slices.Equal(tree(t, host), before) {
				t.Errorf("other paths have an effect: %q", tree(t, host))
			}
			if warns(first, hostPath) || !warns(second, hostPath) {
				t.Error("the paths do not belong to the first node alone")
			}
			if err := second.Release(); err != nil || first.kubelet.owned() == first.logs.owned() || warns(first, hostPath) {
				t.Errorf("the first node does not retain exactly one area: %v", err)
			}
			if err := first.Release(); err != nil || warns(second, hostPath) {
				t.Errorf("the second node cannot take over: %v", err)
			}
			if hostPath == varLog { // a reboot
				_ = unix.Unmount(filepath.Join(host, podLogs), 0)
			}
			if err := second.Release(); err != nil || !slices.Equal(tree(t, host), before) {
				t.Errorf("%v; left on the host: %q", err, tree(t, host))
			}
		})
	}
}

func TestAnotherKubeletIsLeftAlone(t *testing.T) {
	for file, hostPath := range map[string]string{
		"var/lib/kubelet/config.yaml":                 varLibKubelet,
		"var/lib/kubelet/pods/uid/":                   varLibKubelet,
		"var/lib/kubelet/device-plugins/kubelet.sock": varLibKubelet + "/plugins/csi",
		"var/log/pods/ns_name_uid/":                   varLog,
		"var/log/containers/name.log":                 podLogs,
	} {
		host := t.TempDir()
		create(t, host, file, "var/lib/kubelet/plugins/empty/")
		before := tree(t, host)
		p := newNode(t, host)
		if !warns(p, hostPath) {
			t.Errorf("%s: no warning", file)
		}
		if err := p.Release(); err != nil || !slices.Equal(tree(t, host), before) {
			t.Errorf("%s: %v; the host has %q", file, err, tree(t, host))
		}
	}
}

func TestExtraMounts(t *testing.T) {
	host := t.TempDir()
	create(t, host, "var/lib/kubelet/plugins/left/by/a/pod/")
	p := newNode(t, host)
	own := p.kubelet.own
	mounts := []*runtimeapi.Mount{
		{HostPath: "/var/lib/kubelet/pods/", Readonly: true},
		{HostPath: "/var/lib/kubelet/plugins"},
		{HostPath: own + "/plugins", ContainerPath: own + "/plugins"},
		{HostPath: "/var/lib/kubelet/plugins/driver"},
		{HostPath: "/var/lib/kubelet/device-plugins"},
		{HostPath: "/var/log"},
	}
	if got := p.extraMounts(mounts); len(got) != 0 {
		t.Errorf("before the paths are claimed: %v", got)
	}
	p.Prepare(varLibKubelet)
	want := &runtimeapi.Mount{HostPath: own + "/pods", ContainerPath: own + "/pods", Readonly: true}
	if got := p.extraMounts(mounts); len(got) != 1 || !proto.Equal(got[0], want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
