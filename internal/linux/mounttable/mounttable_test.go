package mounttable

import (
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/sys/mountinfo"
)

// escape escapes a path as the kernel does.
var escape = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace

// FuzzRoot checks that the name of a mounted directory affects only the root field of its own mount.
func FuzzRoot(f *testing.F) {
	f.Add("data")
	f.Add(strings.Repeat(strings.Repeat(" ", 255)+"/", 70))
	f.Add(strings.Repeat("deep/", 1<<18))
	f.Add(strings.Repeat(" ", 4095))
	for _, space := range []string{"\v", "\f", "\r", "\u0085", "\u00a0", " ", "\t", "\n"} {
		f.Add(strings.Join([]string{"x", "/target", "rw", "-", "ext4", "/dev/sdx", "rw", ""}, space))
	}
	f.Fuzz(func(t *testing.T, name string) {
		root := "/" + name
		table := "2 1 8:1 " + escape(root) + " /subpath rw shared:1 - xfs /dev/sda1 rw\n3 1 0:5 / /next ro - tmpfs  ro\n"
		got, err := Parse(strings.NewReader(table), nil)
		if err != nil || len(got) != 2 {
			t.Fatalf("got %d mounts and error %v, want 2 mounts", len(got), err)
		}

		const pathMax = 4096
		if len(root) > pathMax && strings.HasPrefix(got[0].Root, root[:pathMax]) {
			root = got[0].Root // The rest may be clipped.
		}
		want := []*mountinfo.Info{
			{ID: 2, Parent: 1, Major: 8, Minor: 1, Root: root, Mountpoint: "/subpath", Options: "rw", Optional: "shared:1", FSType: "xfs", Source: "/dev/sda1", VFSOptions: "rw"},
			{ID: 3, Parent: 1, Minor: 5, Root: "/", Mountpoint: "/next", Options: "ro", FSType: "tmpfs", VFSOptions: "ro"},
		}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("mounts (-got +want):\n%s", diff)
		}
	})
}

func TestAllFieldsLong(t *testing.T) {
	long := strings.Repeat("/long", 20_000)
	table := strings.ReplaceAll("2 1 0:1 * * rw shared:1 master:2 - fuse.* * rw,*\n3 1 0:2 / /next rw - tmpfs tmpfs rw\n", "*", long)
	got, err := Parse(iotest.OneByteReader(strings.NewReader(table)), nil)
	if err != nil || len(got) != 2 {
		t.Fatalf("got %d mounts and error %v, want 2 mounts", len(got), err)
	}
	if !strings.HasPrefix(long, got[0].Mountpoint) || got[1].Mountpoint != "/next" {
		t.Errorf("got the mount points %.20q and %.20q, want the beginning of the long path and /next", got[0].Mountpoint, got[1].Mountpoint)
	}
}

// A line that is skipped could hide a mount from a caller that is about to delete files.
func TestMalformedLine(t *testing.T) {
	if got, err := Parse(strings.NewReader("2 1 0:1 / /a/m rw\n"), nil); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}
