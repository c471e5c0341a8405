package poddir

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

func TestHasStaleMounts(t *testing.T) {
	// Each script runs after the container has started from the root directory "root".
	for name, test := range map[string]struct {
		script, root string
		want         bool
	}{
		"unchanged":                        {"true", "root", false},
		"a termination message is written": {"echo bye >root/pods/uid/containers/main/0", "root", false},
		"the same directory by a symlink":  {"ln -s root link", "link", false},
		"moved, with a symlink left":       {"mv root new && ln -s new root", "root", false},
		"moved away":                       {"mv root old && mkdir root", "root", true},
		"another root directory":           {"mkdir new", "new", true},
		"a copy elsewhere":                 {"cp -a root new", "new", true},
		"replaced by a copy":               {"sleep 0.05 && mv root old && cp -a old root", "root", true}, // timestamps are coarse
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path, err := New(filepath.Join(dir, "root"), dir).TerminationLog("uid", "main", 0)
			if err != nil {
				t.Fatal(err)
			}
			c := &observed.ContainerStatus{Name: "main", StartedAt: time.Now(), Mounts: []*runtimeapi.Mount{
				{HostPath: filepath.Join(dir, "a removed hostPath")}, {HostPath: path},
			}}
			cmd := exec.Command("sh", "-c", test.script)
			cmd.Dir, cmd.Stderr = dir, os.Stderr
			if err := cmd.Run(); err != nil {
				t.Fatal(err)
			}
			if got := New(filepath.Join(dir, test.root), dir).HasStaleMounts("uid", c); got != test.want {
				t.Errorf("got %v, want %v", got, test.want)
			}
		})
	}
}
