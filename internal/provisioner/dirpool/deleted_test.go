package dirpool

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A volume that is restored from a backup has the name under which it is still in the trash.
func TestDeleteRetainsEarlierVolumesOfTheSameName(t *testing.T) {
	p := Pool(t.TempDir())
	dir := DirName(name, "default", "data")
	want := map[string]time.Duration{"first": time.Hour, "second": 2 * time.Hour, "third": 3 * time.Hour}
	for _, content := range []string{"first", "second", "third"} {
		_, err := p.Create(dir, "default/data", mib, QuotaNever)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(p.Path(dir), "file"), []byte(content), 0o600))
		must(t, p.Delete(dir, dir, want[content]))
	}

	got := map[string]time.Duration{}
	contentByVolume := map[string]string{}
	for entry, v := range read(t, p).Deleted {
		must(t, v.Err)
		content, err := os.ReadFile(filepath.Join(p.DeletedPath(entry), "file"))
		must(t, err)
		got[string(content)] = v.TrashPeriod()
		contentByVolume[VolumeName(entry)] = string(content)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("trash periods by content (-want +got):\n%s", diff)
	}
	if len(contentByVolume) != len(want) || contentByVolume[name] != "third" {
		t.Errorf("got %v; want a name for each volume, and %s for the third", contentByVolume, name)
	}
}
