package container

import "testing"

func TestIsSameMount(t *testing.T) {
	dir := t.TempDir()
	if !isSameMount(dir+"/not/yet/created", dir) {
		t.Error("a missing path is not on the mount of its ancestor")
	}
	if isSameMount("/proc/missing", dir) {
		t.Error("a path below another mount is on the mount of the directory")
	}
}
