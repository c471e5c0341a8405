package diskprobe

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
)

func TestSharedFilesystemUUID(t *testing.T) {
	d := disktest.Loop(t, 8*mib)
	disktest.Mkfs(t, "ext4", d.Path)
	d.ReattachWithoutSerial()
	wantShared := func(when string, want bool) {
		t.Helper()
		if got := usable(t, d.Path).Identity.SharedFilesystemUUID; got != want {
			t.Errorf("%s: got %t, want %t", when, got, want)
		}
	}
	wantShared("alone", false)

	stacked := disktest.Run(t, "losetup", "--find", "--show", d.Path)
	defer disktest.Run(t, "losetup", "--detach", stacked)
	wantShared("below a loop device", false)

	clone := disktest.Loop(t, 16*mib)
	disktest.Run(t, "dd", "if="+d.Path, "of="+clone.Path, "bs=1M", "conv=fsync", "status=none")
	wantShared("with a larger clone", true)

	clone.Break()
	wantShared("with a clone that has failed", false)
}
