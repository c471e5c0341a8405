package backup

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

const (
	testClaim   = "shop/db"
	backedUpDir = "pvc-1_shop_db"
)

// newPoolNode returns a stopped node with the volumes records. Each has a file "f" with its name.
func newPoolNode(t *testing.T, records map[string]dirpool.Record) (*claimdata.Node, *claimdata.Volume) {
	t.Helper()
	in := &instance.Instance{Root: t.TempDir()}
	cfg, err := nodeconfig.Config{RootDir: in.Root, NodeName: "edge-1"}.Complete()
	must(t, err)
	pool := dirpool.Pool(in.VolumesDir())
	for name, record := range records {
		record.Bytes = 1 << 20
		must(t, pool.Import(t.Context(), name, record, dirpool.QuotaNever, func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "f"), []byte(name), 0o600)
		}))
	}
	record := &dirpool.Record{Version: 1, Claim: testClaim, Bytes: 1 << 20, ClaimUID: "1", PVUID: "first"}
	return &claimdata.Node{Instance: in, Config: cfg, Progress: quiet{}},
		&claimdata.Volume{Claim: testClaim, Kind: claimdata.Directory, Path: pool.Path(backedUpDir), Record: record}
}

// backupOf returns a backup of v, whose file "f" contains "backup", positioned at its volumes.
func backupOf(t *testing.T, v *claimdata.Volume) *reader {
	t.Helper()
	dir := t.TempDir()
	tree(t, dir, map[string]string{"f": "backup"})
	var archive bytes.Buffer
	w := treetar.NewWriter(&archive, func(int64) {})
	must(t, w.WriteTree(t.Context(), dir, volumeDir(v.Claim)))
	must(t, w.Close())
	return &reader{Index: Index{Volumes: []*claimdata.Volume{v}}, archive: tar.NewReader(&archive)}
}

func TestRestoreOfClaimWithNewerVolume(t *testing.T) {
	const newerDir = "pvc-2_shop_db"
	type records = map[string]dirpool.Record
	owned, released := dirpool.Record{Claim: testClaim}, dirpool.Record{Claim: testClaim, Released: true}
	for name, test := range map[string]struct {
		present  records
		conflict Conflict
		want     string // what the claim reads; "" if the restore is rejected
		volumes  int
	}{
		"no flag":                     {records{newerDir: owned}, Reject, "", 1},
		"keep":                        {records{newerDir: owned}, Keep, newerDir, 1},
		"overwrite":                   {records{newerDir: owned}, Overwrite, "backup", 1},
		"the old volume was retained": {records{backedUpDir: released, newerDir: owned}, Keep, newerDir, 2},
		"the old volume is in use":    {records{backedUpDir: owned, newerDir: owned}, Keep, backedUpDir, 2},
		"two newer volumes":           {records{newerDir: owned, "pvc-3_shop_db": owned}, Keep, "", 2},
		"the newer claim was deleted": {records{newerDir: released}, Reject, "backup", 2},
		"another namespace":           {records{"pvc-2_blog_db": {Claim: "blog/db"}}, Reject, "backup", 2},
	} {
		t.Run(name, func(t *testing.T) {
			node, v := newPoolNode(t, test.present)
			plan, err := planVolumes(t.Context(), node, []*claimdata.Volume{v}, test.conflict, false)
			if (err != nil) != (test.want == "") {
				t.Fatalf("got the error %v, want the data %q", err, test.want)
			}
			if err == nil {
				must(t, restoreVolumes(t.Context(), node, backupOf(t, v), plan))
			}
			if got, _ := os.ReadFile(filepath.Join(v.Path, "f")); string(got) != test.want {
				t.Errorf("the claim reads %q, want %q", got, test.want)
			}
			contents, err := dirpool.Pool(node.Instance.VolumesDir()).Read()
			must(t, err)
			if len(contents.Volumes) != test.volumes {
				t.Errorf("got the volumes %v, want %d", contents.Volumes, test.volumes)
			}
			if test.want == newerDir && contents.Volumes[backedUpDir].PVUID != v.Record.PVUID {
				t.Errorf("got the record %+v, want that of the backup", contents.Volumes[backedUpDir].Record)
			}
		})
	}
}

func TestUnboundDataIsNamed(t *testing.T) {
	node, v := newPoolNode(t, map[string]dirpool.Record{
		backedUpDir:       {Claim: testClaim},
		"pvc-2_shop_cart": {Claim: "shop/cart", Kept: true},
		"pvc-3_shop_tmp":  {Claim: "shop/tmp", Ephemeral: true},
	})
	notes := node.Unbound([]*claimdata.Volume{v}, nil)
	if len(notes) != 1 || !strings.Contains(notes[0], "shop/cart") || !strings.Contains(notes[0], "pvc-2_shop_cart") {
		t.Errorf("got %q, want one note on shop/cart", notes)
	}
}
