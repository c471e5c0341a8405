package mounttable

import (
	"slices"
	"strings"
	"testing"
)

func TestAliases(t *testing.T) {
	mounts, err := Parse(strings.NewReader(`1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:1 /srv/project /opt/app rw - ext4 /dev/sda1 rw
3 2 8:2 / /opt/app/disk rw - ext4 /dev/sda2 rw
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/srv/other":        "/srv/other",
		"/srv/project/db":   "/srv/project/db /opt/app/db",
		"/opt/app":          "/opt/app /srv/project",
		"/srv/project/disk": "/srv/project/disk", // Another disk hides it at /opt/app/disk.
		"/opt/app/disk/db":  "/opt/app/disk/db",
	} {
		if got := NewTable(mounts).Aliases(path); !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: got %q, want %s", path, got, want)
		}
	}
}
