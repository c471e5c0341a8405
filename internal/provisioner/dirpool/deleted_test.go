package dirpool

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A volume that is restored from a backup has the name under which it is still in the trash.
func TestDeleteRetainsEarlierVolumesOfTheSameName(t *testing.T) {
	p := Pool(t.TempDir())
	dir := DirName(name, "default", "data")
	want := map[string]time.Duration{"first": time.Hour, "second": 2 * time.Hour, "third": 3 * time.Hour}
	for _, content := range []string{"first", "second", "third"} {
		_, err := p.Create(dir, "default/data", mib, QuotaNever)
		testkit.Must(t, err)
		testkit.Must(t, os.WriteFile(filepath.Join(p.Path(dir), "file"), []byte(content), 0o600))
		testkit.Must(t, p.Delete(dir, dir, want[content]))
	}

	got := map[string]time.Duration{}
	contentByVolume := map[string]string{}
	for entry, v := range read(t, p).Deleted {
		testkit.Must(t, v.Err)
		content, err := os.ReadFile(filepath.Join(p.DeletedPath(entry), "file"))
		testkit.Must(t, err)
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

// An undo displaces a claim's data, and then undeletes an entry that may be only an instant old.
func TestDisplaceRenamesNothingInTheTrash(t *testing.T) {
	p := Pool(t.TempDir())
	dir := DirName(name, "default", "data")
	contents := map[string]string{} // by entry
	for _, content := range []string{"first", "second", "third"} {
		_, err := p.Create(dir, "default/data", mib, QuotaNever)
		testkit.Must(t, err)
		testkit.Must(t, os.WriteFile(filepath.Join(p.Path(dir), "file"), []byte(content), 0o600))
		testkit.Must(t, p.Displace(dir, time.Hour))

		for entry := range read(t, p).Deleted {
			if _, ok := contents[entry]; !ok {
				contents[entry] = content
			}
		}
	}

	if len(contents) != 3 {
		t.Errorf("the trash has had the entries %v, want three", contents)
	}
	for entry, want := range contents {
		got, err := os.ReadFile(filepath.Join(p.DeletedPath(entry), "file"))
		if err != nil || string(got) != want {
			t.Errorf("%s has %q, %v; want %q", entry, got, err, want)
		}
	}
}

func TestDeletedVolumeHasItsTimeOfCreation(t *testing.T) {
	p := Pool(t.TempDir())
	create(t, p, mib, QuotaNever)
	want := BirthTime(p.volume(name))
	testkit.Must(t, p.Delete(name, name, time.Hour))
	if got := read(t, p).Deleted[name].Created; !got.Equal(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
