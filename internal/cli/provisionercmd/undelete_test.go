package provisionercmd

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

func TestFindDeleted(t *testing.T) {
	deleted := []lifecycle.Status{{Path: "/a", Owner: "default/db"}, {Path: "/b", Owner: "shop/db"}, {Path: "/c", Owner: "shop/cache"}}
	for name, want := range map[string]string{"db": "/a", "default/db": "/a", "shop/db": "/b", "/c": "/c", "cache": ""} {
		if got, err := findDeleted(deleted, name); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestFindDiskByClaim(t *testing.T) {
	rows := []DiskRow{
		{Name: "sdb", Status: lifecycle.Status{Path: "/dev/sdb"}},
		{Status: lifecycle.Status{Path: "/a", Owner: "default/sdb"}},
		{Status: lifecycle.Status{Path: "/b", Owner: "default/db"}},
		{Status: lifecycle.Status{Path: "/c", Owner: "shop/db"}},
		{Status: lifecycle.Status{Path: "/d", Claim: "shop/db"}},
	}
	for name, want := range map[string]string{"sdb": "/dev/sdb", "default/sdb": "/a", "db": "/b", "default/db": "/b", "shop/db": "", "": ""} {
		if got, err := findDisk(rows, name); got.Path != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", name, got.Path, err, want)
		}
	}
}

func TestFindDiskSaysWhichVolumeIsInUse(t *testing.T) {
	_, err := findDisk([]DiskRow{
		{Status: lifecycle.Status{Path: "/live", Claim: "default/db", State: lifecycle.StateBound, Reason: "no quota enforces its size"}},
		{Status: lifecycle.Status{Path: "/old", Owner: "default/db", State: lifecycle.StateTrash, Reason: "replaced by other data"}},
	}, "db")
	const want = `"db" names several volumes, "/old" (trash: replaced by other data) and "/live" (bound and IN USE: the claim's current data): name it by its path`
	if err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
