package nodestate

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/tempfile"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// writeBackup writes a backup and returns its path.
func writeBackup(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	backuptest.WriteTree(t, dir, map[string]string{"store": strings.Repeat("store ", 10_000), "web": "kind: Pod\n", "empty": ""})
	testkit.Must(t, os.Chmod(filepath.Join(dir, "web"), 0o644))
	testkit.Must(t, os.Chmod(filepath.Join(dir, "empty"), 0o640))
	s := &State{
		Index: archive.Index{Created: backuptest.Created, Holdfast: "v1", Node: "edge-1", ID: "abc123"},
		store: filepath.Join(dir, "store"),
		Files: []File{
			{Name: "manifests/a/web.yaml", Path: filepath.Join(dir, "web")},
			{Name: "manifests/removed.yaml", Path: filepath.Join(dir, "removed")},
			{Name: "manifests/empty.yaml", Path: filepath.Join(dir, "empty")},
		},
	}
	file, err := tempfile.New(dir, tempfile.Reserve{})
	testkit.Must(t, err)
	testkit.Must(t, s.WithContent(dir, tempfile.Reserve{}, func(content io.Reader) error { return archive.Write(file, s.Index, content) }))
	path := filepath.Join(dir, "node.tar.gz")
	testkit.Must(t, file.Commit(path))
	testkit.Must(t, file.Remove())
	return path
}

func TestRoundTrip(t *testing.T) {
	path := writeBackup(t)
	info, err := os.Stat(path)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}
	dir := t.TempDir()
	index, err := extract(path, dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range index.Files {
		names = append(names, e.Name+" "+e.Mode.String())
	}
	if diff := cmp.Diff(names, []string{"store.db -rw-------", "manifests/a/web.yaml -rw-r--r--", "manifests/empty.yaml -rw-r-----"}); diff != "" {
		t.Error(diff)
	}
	if index.Version != archive.StateVersion || index.Node != "edge-1" || index.ID != "abc123" || !index.Created.Equal(backuptest.Created) {
		t.Errorf("got %+v", index)
	}
	if got, err := os.ReadFile(filepath.Join(dir, "manifests", "a", "web.yaml")); err != nil || string(got) != "kind: Pod\n" {
		t.Errorf("got %q, %v", got, err)
	}
	left, err := filepath.Glob(filepath.Join(filepath.Dir(path), ".tmp-*"))
	if err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// A snapshot is skipped if its digest is that of the last one.
func TestDigestCoversPermissionsAndEmptyDirs(t *testing.T) {
	permission := func(p fileperm.Permissions) archive.Index {
		return archive.Index{Permissions: []archive.Permission{{Name: "manifests/web", Permissions: p}}}
	}
	digests := map[string]string{}
	for name, index := range map[string]archive.Index{
		"nothing":            {},
		"a mode":             permission(fileperm.Permissions{Mode: 0o700}),
		"another mode":       permission(fileperm.Permissions{Mode: 0o750}),
		"an owner":           permission(fileperm.Permissions{Mode: 0o700, UID: 101}),
		"an ACL":             permission(fileperm.Permissions{Mode: 0o700, AccessACL: []byte{2}}),
		"an empty directory": {EmptyDirs: []archive.ExactName{"manifests/web"}},
	} {
		digest := (&State{Index: index}).Digest(nil)
		if other, ok := digests[digest]; ok {
			t.Errorf("states with %s and with %s have the same digest", name, other)
		}
		digests[digest] = name
	}

	ofGit := &State{Index: archive.Index{EmptyDirs: []archive.ExactName{"manifests/.git/refs"}}}
	if got := digests[ofGit.Digest(nil)]; got != "nothing" {
		t.Error("an empty directory of git changes the digest")
	}
}

// extract unpacks a backup without volumes into dir.
func extract(path, dir string) (archive.Index, error) {
	r, err := archive.Source{File: path}.Open()
	if err != nil {
		return archive.Index{}, err
	}
	defer r.Close()
	if err := r.ExtractFiles(dir); err != nil {
		return r.Index, err
	}
	return r.Index, r.Finish()
}
