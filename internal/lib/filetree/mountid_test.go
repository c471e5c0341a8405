package filetree

import (
	"os"
	"testing"
)

func TestMountIDIsTheSameOnOldKernels(t *testing.T) {
	dir, err := os.Open("/proc")
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	want, err := MountID(dir)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := mountIDFromProc(dir); got != want || err != nil {
		t.Errorf("got %d, %v, want %d", got, err, want)
	}
}
