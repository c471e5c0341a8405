package mounttree

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

func TestPointsBelow(t *testing.T) {
	const table = `1 0 8:1 / / rw - ext4 /dev/sda1 rw
20 1 0:5 / /run rw - tmpfs tmpfs rw
21 20 0:6 / /run/holdfast/a rw - tmpfs tmpfs rw
22 21 0:4 net:[4] /run/holdfast/a/netns/x rw - nsfs nsfs rw
23 21 0:7 / /run/holdfast/a/with\040space\134 rw - tmpfs tmpfs rw
24 20 0:8 / /run/holdfast/ab rw - tmpfs tmpfs rw
`
	long := strings.Repeat(`/lower\040layer`, 10_000)
	for _, tc := range []struct {
		name, dir, table string
		want             []string
	}{
		{name: "strictly below", dir: "/run/holdfast/a", table: table, want: []string{"/run/holdfast/a/netns/x", `/run/holdfast/a/with space\`}},
		{name: "escapes in dir", dir: "/a \t\n\\", table: `2 1 0:1 / /a\040\011\012\134/m rw - tmpfs tmpfs rw`, want: []string{"/a \t\n\\/m"}},
		{name: "dir is only the root or source", dir: "/a", table: "2 1 0:1 /a/x /b rw - ext4 /a/disk rw\n"},
		{name: "empty source", dir: "/a", table: "2 1 0:1 / /a/m rw - tmpfs  rw\n", want: []string{"/a/m"}},
		{
			name: "long options", dir: "/a", want: []string{"/a/m", "/a/n"},
			table: "2 1 0:1 / /a/m rw - overlay overlay rw,lowerdir=" + long + "\n3 1 0:2 / /a/n rw - tmpfs tmpfs rw\n",
		},
		{name: "long root", dir: "/a", table: "2 1 0:1 " + long + " /a/m rw - ext4 /dev/sda rw\n", want: []string{"/a/m"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			mounts, err := mounttable.Parse(strings.NewReader(tc.table), nil)
			if err != nil {
				t.Fatal(err)
			}
			got := pointsBelow(mounts, tc.dir)
			if diff := cmp.Diff(got, tc.want); diff != "" {
				t.Errorf("mount points (-got +want):\n%s", diff)
			}
		})
	}
}

func TestRemoveLeavesForeignMounts(t *testing.T) {
	testenv.Need(t, "root")
	outside, dir := t.TempDir(), filepath.Join(t.TempDir(), "dir")
	inner := filepath.Join(dir, "a", "b c")
	if err := os.MkdirAll(inner, 0o755); err != nil {
		t.Fatal(err)
	}
	precious := filepath.Join(outside, "precious")
	if err := os.WriteFile(precious, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for range 2 { // stacked mounts
		if err := syscall.Mount(outside, inner, "", syscall.MS_BIND, ""); err != nil {
			t.Fatal(err)
		}
	}
	if err := Remove(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(precious); err != nil {
		t.Errorf("file in the mounted directory: %v", err)
	}
	if _, err := os.Stat(dir); err == nil {
		t.Errorf("%s still exists", dir)
	}
	if err := Remove(dir); err != nil {
		t.Errorf("again: %v", err)
	}
}
