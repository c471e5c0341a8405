package volumeplugin

import (
	"os"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestPropagatedEmptyDirOnPrivateMount(t *testing.T) {
	for name, v := range map[string]podvolumes.Volume{"disk": volume(podvolumes.EmptyDir), "memory": memory(0)} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			share(t, string(h.layout))
			testkit.Must(t, unix.Mount("", string(h.layout), "", unix.MS_PRIVATE, ""))
			v.Propagated = true
			path := setUp(t, h, v)
			testkit.Must(t, os.Chmod(path, 0o700))
			setUp(t, h, v)

			mounts, err := mounttable.Read(mountinfo.PrefixFilter(path))
			testkit.Must(t, err)
			if len(mounts) != 1 || !strings.Contains(mounts[0].Optional, "shared:") {
				t.Errorf("got mounts %+v, want one shared mount", mounts)
			}
			if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o700 {
				t.Errorf("a second setup changed the pod's permissions: %v, %v", info, err)
			}
			testkit.Must(t, h.TearDown(t.Context(), uid, v.ID))
			if exists(path) {
				t.Error("the volume remains after teardown")
			}
		})
	}
}
