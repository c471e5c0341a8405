package revision

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// largeRevision has a small document, and a large one of the given kind. Both name the version.
func largeRevision(kind string, version int) *Revision {
	text := fmt.Sprintf("---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: small}, data: {v: small%d}}\n"+
		"---\n{apiVersion: v1, kind: %s, metadata: {name: large}, data: {v: %s%04d}}\n", version, kind, strings.Repeat("A", 4*minArchived), version)
	return &Revision{Documents: manifest.New().Parse("app.yaml", []byte(text)).Documents}
}

// withGoodRevisions returns a store in a new directory, and records in which "app" has had some large revisions.
func withGoodRevisions(t *testing.T, kind string, revisions int) (*Store, map[string]*Record) {
	t.Helper()
	record := &Record{}
	for version := range revisions {
		record.Apply(largeRevision(kind, version), &rollout.Trial{}, time.Time{})
		record.Accept()
	}
	return &Store{Path: filepath.Join(t.TempDir(), "applications.json")}, map[string]*Record{"app": record}
}

func archivedFiles(t *testing.T, s *Store) []string {
	t.Helper()
	paths, err := filepath.Glob(s.archivePath("*"))
	testkit.Must(t, err)
	return paths
}

// loadWithoutArchive returns what a release that does not know the archive loads.
func loadWithoutArchive(t *testing.T, s *Store) *Record {
	t.Helper()
	data, err := os.ReadFile(s.Path)
	testkit.Must(t, err)
	records, err := new(Store).Decode(bytes.ReplaceAll(data, []byte(`"archived"`), []byte(`"unknown"`)), manifest.New())
	testkit.Must(t, err)
	return records["app"]
}

func TestSaveWritesNoPastDocumentAgain(t *testing.T) {
	store, records := withGoodRevisions(t, "ConfigMap", historyLength)
	testkit.Must(t, store.save(records, true))
	paths := archivedFiles(t, store)
	if len(paths) != historyLength-1 {
		t.Fatalf("got %d archived documents, want %d", len(paths), historyLength-1)
	}
	for _, path := range paths {
		testkit.Must(t, os.Truncate(path, 0))
	}

	records["app"].PausedByOwner = true
	testkit.Must(t, store.save(records, true))
	var written int64
	for _, path := range append(paths, store.Path) {
		info, err := os.Stat(path)
		testkit.Must(t, err)
		written += info.Size()
	}
	if limit := 2 * int64(len(records["app"].Active.Documents[1].Written)); written >= limit {
		t.Errorf("the save has written %d bytes, want less than %d", written, limit)
	}
}

func TestArchiveInRandomHistories(t *testing.T) {
	for seed := range uint64(3) {
		random := rand.New(rand.NewPCG(seed, 0))
		store, records := withGoodRevisions(t, "ConfigMap", 1)
		for step := range 40 {
			switch r, choice := records["app"], random.IntN(4); {
			case r.Phase == RollingBack:
				r.Finish(time.Time{})
			case r.Phase == OnTrial && choice < 2:
				r.Accept()
			case r.Phase == OnTrial && choice == 2:
				r.RollBack(new(*r.Fallback), time.Time{})
			default:
				r.Forget()
				r.Apply(largeRevision("ConfigMap", random.IntN(20)), &rollout.Trial{}, time.Time{})
			}
			usesArchive := random.IntN(5) > 0
			testkit.Must(t, store.save(records, usesArchive))
			where := fmt.Sprintf("seed %d, step %d", seed, step)
			checkWayBack(t, where, loadWithoutArchive(t, store), records["app"], usesArchive)

			var file storeFile
			data, err := os.ReadFile(store.Path)
			testkit.Must(t, err)
			testkit.Must(t, json.Unmarshal(data, &file))
			if got := len(archivedFiles(t, store)); got != len(file.Archived) {
				t.Fatalf("%s: the archive has %d files for %d documents", where, got, len(file.Archived))
			}

			want, err := store.Encode(records)
			testkit.Must(t, err)
			restarted := &Store{Path: store.Path}
			records, err = restarted.Load(manifest.New())
			testkit.Must(t, err)
			if got, err := restarted.Encode(records); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%s: the loaded records differ from the saved ones: %v", where, err)
			}
			if restarted.saved != store.saved {
				t.Fatalf("%s: a start would write the file", where)
			}
		}
	}
}

// checkWayBack compares what a release without the archive has loaded with the saved record.
func checkWayBack(t *testing.T, where string, got, saved *Record, usesArchive bool) {
	t.Helper()
	if got.Incomplete || got.Phase != saved.Phase || got.Active.Digest() != saved.Active.Digest() || (got.Fallback == nil) != (saved.Fallback == nil) {
		t.Fatalf("%s: the state depends on the archive", where)
	}
	for i, entry := range saved.History {
		isWhole := got.History[i].Digest() == entry.Digest() && got.History[i].Outcome == entry.Outcome
		isNeeded := !usesArchive || entry.Number == saved.Active.Number || (saved.Rollback != nil && entry.Number == saved.Rollback.Number)
		if !isWhole && (isNeeded || got.History[i].Outcome == Good) {
			t.Fatalf("%s: revision %d is %s, and has lost documents", where, entry.Number, got.History[i].Outcome)
		}
	}
}

func TestSecretsAreNotArchived(t *testing.T) {
	store, records := withGoodRevisions(t, "Secret", 3)
	testkit.Must(t, store.save(records, true))
	if got := len(records["app"].History[0].Documents); got != 2 {
		t.Fatalf("the revision has %d documents, want 2", got)
	}
	if paths := archivedFiles(t, store); len(paths) > 0 {
		t.Errorf("Secrets are out of the keyring's reach: %q", paths)
	}
}

func TestLostArchivedDocumentCostsOnlyItsRevision(t *testing.T) {
	for name, damage := range map[string]func(string) error{
		"missing": os.Remove,
		"damaged": func(path string) error { return os.Truncate(path, 100) },
	} {
		store, records := withGoodRevisions(t, "ConfigMap", 3)
		testkit.Must(t, store.save(records, true))
		testkit.Must(t, damage(store.archivePath(archiveName(records["app"].History[0].Documents[1]))))

		records, err := store.Load(manifest.New())
		testkit.Must(t, err)
		r := records["app"]
		if _, err := r.Target("app", 1, Facts{}); err == nil || !strings.Contains(r.Numbered(1).Message, "missing or damaged") {
			t.Errorf("%s: got the error %v and the message %q for the lost revision", name, err, r.Numbered(1).Message)
		}
		if target, err := r.Target("app", 2, Facts{}); err != nil || r.Incomplete || target.Digest() != largeRevision("ConfigMap", 1).Digest() {
			t.Errorf("%s: another revision is lost too: %v", name, err)
		}
	}
}
