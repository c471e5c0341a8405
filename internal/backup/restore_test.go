package backup

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// snapshot writes a snapshot of the node, and returns it as a source.
func (n *testNode) snapshot() Source {
	n.t.Helper()
	s := n.snapshotter(nodeconfig.Snapshots{})
	testkit.Must(n.t, s.write(1, ""))
	snapshot, _ := NewestSnapshot(n.Instance)
	return Source{File: snapshot.Path, KeyFile: KeyFileOf(n.Root)}
}

func (n *testNode) restore(cfg RestoreConfig) Restored {
	n.t.Helper()
	cfg.Progress = quiet{}
	done, err := Restore(n.t.Context(), cfg)
	testkit.Must(n.t, err)
	return done
}

func TestRestoreLeavesGitAndLinks(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	outside := t.TempDir()
	tree(t, outside, map[string]string{"linked.yaml": "monday", "dir/app.yaml": "monday"})
	tree(t, n.ManifestDir(), map[string]string{".git/HEAD": "monday", "sub/.git": "gitdir"})
	links := map[string]string{"linked.yaml": filepath.Join(outside, "linked.yaml"), "dir": filepath.Join(outside, "dir"), "alias.yaml": "web.yaml"}
	for name, target := range links {
		testkit.Must(t, os.Symlink(target, filepath.Join(n.ManifestDir(), name)))
	}
	source := n.snapshot()
	tree(t, n.ManifestDir(), map[string]string{".git/HEAD": "friday", "web.yaml": "friday", "later.yaml": "friday"})
	testkit.Must(t, os.Symlink("later.yaml", filepath.Join(n.ManifestDir(), "later-alias.yaml")))

	done := n.restore(RestoreConfig{RootDir: n.Root, Source: source})
	if slices.ContainsFunc(done.Index.Files, func(e Entry) bool { return strings.Contains(e.Name, gitDir) }) {
		t.Errorf("the snapshot has git's files: %v", done.Index.Files)
	}
	for name, want := range links {
		if got, err := os.Readlink(filepath.Join(n.ManifestDir(), name)); got != want {
			t.Errorf("%s: got %q, %v; want a link to %s", name, got, err, want)
		}
	}
	for name, want := range map[string]string{".git/HEAD": "friday", "sub/.git": "gitdir", "web.yaml": "kind: Pod"} {
		if got, err := os.ReadFile(filepath.Join(n.ManifestDir(), name)); string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
	if exists(filepath.Join(n.ManifestDir(), "later-alias.yaml")) {
		t.Error("a link to a file that the restore has removed is retained")
	}
}

func TestRestoreLeavesLinkedManifestDir(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	checkout := filepath.Join(t.TempDir(), "checkout")
	testkit.Must(t, os.Rename(n.ManifestDir(), checkout))
	testkit.Must(t, os.Symlink(checkout, n.ManifestDir()))
	source := n.snapshot()
	tree(t, checkout, map[string]string{"web.yaml": "friday"})

	start := n.restore(RestoreConfig{RootDir: n.Root, Source: source}).Start
	if got, _ := os.ReadFile(filepath.Join(n.ManifestDir(), "web.yaml")); string(got) != "friday" {
		t.Errorf("the node reads %q", got)
	}
	if diff := cmp.Diff(readTree(t, start.RestoredManifests), map[string]string{"web.yaml": "kind: Pod"}); diff != "" {
		t.Error(diff)
	}
}

func TestDryRunChangesNothing(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	source := n.snapshot()
	tree(t, n.ManifestDir(), map[string]string{"web.yaml": "friday"})
	want := readTree(t, n.Root)
	n.restore(RestoreConfig{RootDir: n.Root, Source: source, DryRun: true})
	if diff := cmp.Diff(readTree(t, n.Root), want); diff != "" {
		t.Error(diff)
	}
	missing := filepath.Join(t.TempDir(), "root")
	n.restore(RestoreConfig{RootDir: missing, Source: source, DryRun: true})
	if exists(missing) {
		t.Error("the root directory was created")
	}
}

func TestRestoreFromStream(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	whole, err := os.ReadFile(n.snapshot().File)
	testkit.Must(t, err)
	root := t.TempDir()
	truncated := Source{Input: bytes.NewReader(whole[:len(whole)-4])}
	if _, err := Restore(t.Context(), RestoreConfig{RootDir: root, Source: truncated, Progress: quiet{}}); !errors.Is(err, ErrDamaged) {
		t.Errorf("without its end: got %v", err)
	}
	if _, err := instance.Open(root); !errors.Is(err, instance.ErrNone) {
		t.Errorf("after the failure: got %v, want no node", err)
	}
	n.restore(RestoreConfig{RootDir: root, Source: Source{Input: bytes.NewReader(whole)}})
	if in, err := instance.Open(root); err != nil || in.ID != n.ID {
		t.Errorf("got %+v, %v", in, err)
	}
}

func (n *testNode) encrypt() (keyFile string) {
	n.t.Helper()
	keyFile = filepath.Join(n.t.TempDir(), "key")
	testkit.Must(n.t, keyring.Create(keyFile))
	testkit.Must(n.t, keyring.WriteSettings(n.Path("state"), keyring.Settings{KeyFile: keyFile}))
	return keyFile
}

func TestCopyHasItsOwnKey(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	want, err := os.ReadFile(n.encrypt())
	testkit.Must(t, err)
	root := t.TempDir()
	start := n.restore(RestoreConfig{RootDir: root, Source: n.snapshot(), NewIdentity: true}).Start

	keyFile := KeyFileOf(root)
	if got, _ := os.ReadFile(keyFile); filepath.Dir(keyFile) != root || !bytes.Equal(got, want) {
		t.Errorf("the copy uses %s, of %d bytes", keyFile, len(got))
	}
	if cfg, err := nodeconfig.Load(start.Config); err != nil || !cfg.Disks.Confine {
		t.Errorf("got %+v, %v; want the copy confined", cfg.Disks, err)
	}
}

func TestRestoreRetainsReclaimPolicy(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	putVolume := func(policy corev1.PersistentVolumeReclaimPolicy) {
		n.put("persistentvolumes/pv", `{"apiVersion":"v1","kind":"PersistentVolume","metadata":{"name":"pv","uid":"1"},`+
			`"spec":{"hostPath":{"path":"/srv"},"persistentVolumeReclaimPolicy":"`+string(policy)+`"}}`)
	}
	putVolume(corev1.PersistentVolumeReclaimDelete)
	source := n.snapshot()
	putVolume(corev1.PersistentVolumeReclaimRetain)
	database := etcdstore.DatabaseFile(n.Path("etcd"))
	testkit.Must(t, os.MkdirAll(filepath.Dir(database), 0o700))
	var present bytes.Buffer
	testkit.Must(t, n.store.Snapshot(&present))
	testkit.Must(t, os.WriteFile(database, present.Bytes(), 0o600))

	n.restore(RestoreConfig{RootDir: n.Root, Source: source})
	store, err := readStore(database)
	testkit.Must(t, err)
	if len(store.Volumes) != 1 || store.Volumes[0].Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		t.Errorf("got %v", store.Volumes)
	}
	if store.Restored == "" {
		t.Error("the store does not show that it was restored")
	}
}

func TestInspectEncryptedBackup(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	n.encrypt()
	source := n.snapshot()
	if index, err := Verify(t.Context(), source, quiet{}); err != nil || index.ID != n.ID {
		t.Errorf("Verify: got %q, %v", index.ID, err)
	}
	var names []string
	testkit.Must(t, List(t.Context(), source, "/manifests/", func(f File) error {
		names = append(names, f.Name)
		return nil
	}))
	if !slices.Equal(names, []string{"manifests/web.yaml"}) {
		t.Errorf("List: got %q", names)
	}
	var content strings.Builder
	if err := ExtractFile(t.Context(), source, names[0], &content); err != nil || content.String() != "kind: Pod" {
		t.Errorf("ExtractFile: got %q, %v", content.String(), err)
	}
	if err := ExtractFile(t.Context(), source, "manifests/missing.yaml", io.Discard); err == nil {
		t.Error("a missing file was extracted")
	}

	info, err := os.Stat(source.File)
	testkit.Must(t, err)
	testkit.Must(t, os.Truncate(source.File, info.Size()-1))
	if err := ExtractFile(t.Context(), source, names[0], io.Discard); !errors.Is(err, ErrDamaged) {
		t.Errorf("a truncated backup: got %v", err)
	}
	source.KeyFile += ".missing"
	if _, err := Verify(t.Context(), source, quiet{}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the key: got %v", err)
	}
}

func TestUnfinishedRestoreIsReportedUntilItIsRepeated(t *testing.T) {
	n := newTestNode(t, nodeconfig.Config{})
	source := n.snapshot()
	tree(t, n.Root, map[string]string{instance.UnfinishedRestore: ""})

	n.restore(RestoreConfig{RootDir: n.Root, Source: source, DryRun: true})
	if problems := RestoreProblems(n.Root); len(problems) != 1 {
		t.Errorf("after a dry run: got %v, want one problem", problems)
	}
	n.restore(RestoreConfig{RootDir: n.Root, Source: source})
	if problems := RestoreProblems(n.Root); len(problems) != 0 {
		t.Errorf("after the restore: got %v", problems)
	}
}
