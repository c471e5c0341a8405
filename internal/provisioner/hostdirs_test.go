package provisioner

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestGuardStopsWhenTheHostReplacesADirectory(t *testing.T) {
	dir := t.TempDir()
	own, err := os.ReadFile("/proc/self/mountinfo")
	testkit.Must(t, err)
	for name, s := range map[string]*settings.Settings{
		"a pool":                {DirectoryClassMap: map[string]dirpool.Class{"data": {HostDir: dir}}},
		"a discovery directory": {StorageClassMap: map[string]settings.Class{"fast": {HostDir: dir, MountDir: dir}}},
	} {
		table := filepath.Join(t.TempDir(), "mountinfo")
		testkit.WriteFile(t, table, string(own))
		g := hostDirGuard{view: diskprobe.NewHostView(table), settings: func() *settings.Settings { return s }, replaced: notify.NewSignal()}
		testkit.Must(t, g.checkAll())

		testkit.WriteFile(t, table, "1 1 259:999 / / rw - ext4 /dev/new rw\n")
		if err := g.run(t.Context()); err == nil || !strings.Contains(err.Error(), dir) {
			t.Errorf("%s: got %v, want an error that names %s", name, err, dir)
		}
	}
}

func TestManifestsMountTheHostsMountTable(t *testing.T) {
	for _, file := range []string{"charts/local-static-provisioner/templates/daemonset.yaml", "kustomize/provisioner/daemonset.yaml"} {
		text, err := os.ReadFile("../../deploy/" + file)
		testkit.Must(t, err)
		if !strings.Contains(string(text), "mountPath: "+HostMountsFile+",") {
			t.Errorf("%s mounts nothing at %s", file, HostMountsFile)
		}
	}
}
