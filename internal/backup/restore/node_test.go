package restore

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/nodeaccess"
	"github.com/holdfast-dev/holdfast/internal/backup/nodesnapshot"
	"github.com/holdfast-dev/holdfast/internal/backup/unfinished"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// yamlFiles implements [nodestate.UsedFiles] for a node whose manifests are at most one directory deep.
func yamlFiles(dir string) ([]string, error) {
	top, _ := filepath.Glob(dir + "/*.yaml")
	nested, _ := filepath.Glob(dir + "/*/*.yaml")
	return slices.Concat(top, nested), nil
}

// snapshotOf writes a snapshot of the node, and returns it as a source.
func snapshotOf(n *backuptest.Node) Source {
	n.T.Helper()
	gate, err := nodeconfig.SavedGate(n.Instance)
	testkit.Must(n.T, err)
	s := nodesnapshot.NewWriter(nodesnapshot.WriterConfig{
		Instance: n.Instance, Store: n.Store.Snapshot, Gate: gate, UsedFiles: yamlFiles, Log: slog.New(slog.DiscardHandler),
	})
	testkit.Must(n.T, s.Write(n.T.Context(), 1, ""))
	snapshot, _ := nodesnapshot.Newest(n.Instance)
	return Source{Source: archive.Source{File: snapshot.Path, KeyFile: archive.KeyFileOf(n.Root)}}
}

func mustRestore(n *backuptest.Node, cfg NodeConfig) Restored {
	n.T.Helper()
	cfg.UsedFiles, cfg.Progress = yamlFiles, backuptest.Quiet{}
	done, err := Node(n.T.Context(), cfg)
	testkit.Must(n.T, err)
	return done
}

func TestRestoreLeavesGitAndLinks(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	outside := t.TempDir()
	backuptest.WriteTree(t, outside, map[string]string{"linked.yaml": "monday", "dir/app.yaml": "monday"})
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{".git/HEAD": "monday", "sub/.git": "gitdir"})
	links := map[string]string{"linked.yaml": filepath.Join(outside, "linked.yaml"), "dir": filepath.Join(outside, "dir"), "alias.yaml": "web.yaml"}
	for name, target := range links {
		testkit.Must(t, os.Symlink(target, filepath.Join(n.ManifestDir(), name)))
	}
	source := snapshotOf(n)
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{".git/HEAD": "friday", "web.yaml": "friday", "later.yaml": "friday"})
	testkit.Must(t, os.Symlink("later.yaml", filepath.Join(n.ManifestDir(), "later-alias.yaml")))

	done := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if slices.ContainsFunc(done.Index.Files, func(e archive.Entry) bool { return strings.Contains(e.Name, archive.GitDir) }) {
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

// addWriter stores a Deployment that writes to a host directory.
func addWriter(n *backuptest.Node, dir string) {
	n.T.Helper()
	n.Put("deployments/web/db", `{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "web", "name": "db"},
		"spec": {"template": {"spec": {"containers": [{"volumeMounts": [{"name": "v"}]}],
		"volumes": [{"name": "v", "hostPath": {"path": "`+dir+`"}}]}}}}`)
}

func TestRestoreOnlyFillsLinkedDirectories(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	outside := t.TempDir()
	for _, name := range []string{"same", "edited", "emptied", "lost"} {
		backuptest.WriteTree(t, outside, map[string]string{name + "/app.yaml": "monday"})
		testkit.Must(t, os.Symlink(filepath.Join(outside, name), filepath.Join(n.ManifestDir(), name)))
	}
	source := snapshotOf(n)
	backuptest.WriteTree(t, outside, map[string]string{"edited/app.yaml": "friday"})
	for _, name := range []string{"emptied/app.yaml", "lost"} {
		testkit.Must(t, os.RemoveAll(filepath.Join(outside, name)))
	}

	done := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if want := []string{"edited/app.yaml"}; !slices.Equal(done.LeftManifests, want) {
		t.Errorf("got %v as left unchanged, want %v", done.LeftManifests, want)
	}
	for dir, want := range map[string]map[string]string{
		n.Path(instance.RestoredManifests): {"edited/app.yaml": "monday"},
		outside:                            {"same/app.yaml": "monday", "edited/app.yaml": "friday", "emptied/app.yaml": "monday", "lost/app.yaml": "monday"},
	} {
		if diff := cmp.Diff(backuptest.ReadTree(t, dir), want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", dir, diff)
		}
	}
}

// A pod that does not run as root may mount a file or a subdirectory of the manifest directory.
func TestRestoreKeepsPermissionsOfManifests(t *testing.T) {
	uid, gid := os.Getuid(), os.Getgid()
	other := uid
	if uid == 0 {
		other = 101
	}
	// user::rwx, user:1234:r-x, group::---, mask::r-x, other::---
	acl, err := hex.DecodeString("02000000" + "01000700ffffffff" + "02000500d2040000" + "04000000ffffffff" + "10000500ffffffff" + "20000000ffffffff")
	testkit.Must(t, err)
	want := map[string]fileperm.Permissions{
		".":                   {Mode: 0o700, UID: uid, GID: gid},
		"web":                 {Mode: 0o755, UID: uid, GID: gid},
		"web/empty":           {Mode: 0o710, UID: other, GID: gid},
		"web/html":            {Mode: 0o3750, UID: other, GID: gid},
		"web/html/index.html": {Mode: 0o644, UID: uid, GID: gid},
		"web/private":         {Mode: 0o700, UID: uid, GID: gid},
		"web/private/key":     {Mode: 0o600, UID: other, GID: gid},
		"web/shared":          {Mode: 0o750, UID: uid, GID: gid, AccessACL: acl, DefaultACL: acl},
		"web/shared/empty":    {Mode: 0o755, UID: uid, GID: gid},
		"web/shared/plain":    {Mode: 0o640, UID: uid, GID: gid},
		"web/shared/script":   {Mode: 0o750, UID: uid, GID: gid, AccessACL: acl},
		"web/100% \xe4":       {Mode: 0o600, UID: other, GID: gid},
		"web/100% \xf6":       {Mode: 0o644, UID: uid, GID: gid},
	}
	n := backuptest.NewNode(t, nodeconfig.Config{})
	web := n.ManifestDir() + "/web"
	backuptest.WriteTree(t, web, map[string]string{
		"html/index.html": "page", "private/key": "key", "shared/plain": "text", "shared/script": "code", "100% \xe4": "a", "100% \xf6": "o",
	})
	testkit.Must(t, os.Mkdir(web+"/empty", 0o700))
	testkit.Must(t, os.Mkdir(web+"/shared/empty", 0o700))
	for name, p := range want {
		path := filepath.Join(n.ManifestDir(), name)
		testkit.Must(t, os.Chown(path, p.UID, p.GID))
		testkit.Must(t, syscall.Chmod(path, p.Mode))
		if p.AccessACL != nil {
			testkit.Must(t, syscall.Setxattr(path, "system.posix_acl_access", p.AccessACL, 0))
		}
		if p.DefaultACL != nil {
			testkit.Must(t, syscall.Setxattr(path, "system.posix_acl_default", p.DefaultACL, 0))
		}
	}

	source := snapshotOf(n)
	testkit.Must(t, os.RemoveAll(n.ManifestDir()))
	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	got := map[string]fileperm.Permissions{}
	for name := range want {
		path := filepath.Join(n.ManifestDir(), name)
		info, err := os.Stat(path)
		testkit.Must(t, err)
		got[name], err = fileperm.Read(path, info)
		testkit.Must(t, err)
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("permissions (-got +want):\n%s", diff)
	}
}

func TestRestoreCreatesEmptyDirectoriesButNoneInPlaceOfData(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	web, library := n.ManifestDir()+"/web", t.TempDir()
	backuptest.WriteTree(t, library, map[string]string{"film": "data"})
	backuptest.WriteTree(t, web, map[string]string{"db/table": "data"})
	addWriter(n, web+"/db")
	for _, name := range []string{"conf.d/caf\xe9", "media", "still-empty", "filled", "linked/inner"} {
		testkit.Must(t, os.MkdirAll(filepath.Join(web, name), 0o755))
	}
	testkit.Must(t, os.Symlink(library, web+"/media/library"))
	source := snapshotOf(n)
	for _, name := range []string{"conf.d", "db", "media", "linked"} {
		testkit.Must(t, os.RemoveAll(filepath.Join(web, name)))
	}
	backuptest.WriteTree(t, web, map[string]string{"filled/table": "data"})
	testkit.Must(t, os.Symlink(library+"/unmounted", web+"/linked"))

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	for name, want := range map[string]bool{"conf.d/caf\xe9": true, "still-empty": true, "db": false, "media/library/film": true, "filled/table": true, "linked": false} {
		if _, err := os.Stat(filepath.Join(web, name)); (err == nil) != want {
			t.Errorf("%q: got %v, want it to exist: %t", name, err, want)
		}
	}
}

func TestRestoreOfNamesThatAreNotUTF8(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	dir := n.ManifestDir() + "/caf\xe9"
	want := map[string]string{"\xe4.html": "soup", "\xf6.html": "cake"} // The index has one name for both.
	backuptest.WriteTree(t, dir, want)
	testkit.Must(t, os.Chmod(dir, 0o750))
	source := snapshotOf(n)
	testkit.Must(t, os.RemoveAll(dir))

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if diff := cmp.Diff(backuptest.ReadTree(t, dir), want); diff != "" {
		t.Errorf("files (-got +want):\n%s", diff)
	}
	info, err := os.Stat(dir)
	testkit.Must(t, err)
	if got := info.Mode().Perm(); got != 0o750 {
		t.Errorf("got the mode %04o, want 0750", got)
	}
}

func TestRestoreNamesMissingReadOnlyMounts(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	const missing = "/srv/holdfast-test/nginx.conf"
	for name, path := range map[string]string{"missing": missing, "present": "/etc", "restored": n.ManifestDir() + "/web.yaml", "socket": "/run/gone.sock"} {
		n.Put("deployments/web/"+name, `{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "web", "name": "`+name+`"},
			"spec": {"template": {"spec": {"containers": [{"volumeMounts": [{"name": "v", "readOnly": true}]}],
			"volumes": [{"name": "v", "hostPath": {"path": "`+path+`"}}]}}}}`)
	}
	source := snapshotOf(n)
	testkit.Must(t, os.Remove(n.ManifestDir()+"/web.yaml"))

	for _, dryRun := range []bool{true, false} {
		if got := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source, DryRun: dryRun}).MissingMounts; !slices.Equal(got, []string{missing}) {
			t.Errorf("dry run %t: got %v, want only %s", dryRun, got, missing)
		}
	}
}

func TestRestoreNamesDirectoriesThatAreGone(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	moved, kept := n.ManifestDir()+"/moved", n.ManifestDir()+"/kept"
	for _, dir := range []string{moved, kept} {
		testkit.WriteFile(t, dir+"/table", "")
		n.Put("deployments/web/"+filepath.Base(dir), `{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "web", "name": "`+filepath.Base(dir)+`"},
			"spec": {"template": {"spec": {"containers": [{"volumeMounts": [{"name": "v"}]}],
			"volumes": [{"name": "v", "hostPath": {"path": "`+dir+`", "type": "DirectoryOrCreate"}}]}}}}`)
	}
	source := snapshotOf(n)
	testkit.Must(t, os.Rename(moved, moved+"-away"))

	record := func(stateDir string, dirs []string) error {
		if stateDir == n.Path("state") {
			t.Error("the record is written after the restore has committed")
		}
		testkit.WriteFile(t, stateDir+"/gone", strings.Join(dirs, " "))
		return nil
	}
	for _, dryRun := range []bool{true, false} {
		if got := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source, DryRun: dryRun, RecordGone: record}).GoneDirectories; !slices.Equal(got, []string{moved}) {
			t.Errorf("dry run %t: got %v, want only %s", dryRun, got, moved)
		}
		if recorded, _ := os.ReadFile(n.Path("state", "gone")); (string(recorded) == moved) == dryRun {
			t.Errorf("dry run %t: the node has the record %q", dryRun, recorded)
		}
	}
}

func TestManifestsReturnToTheirPlaceOnANewHost(t *testing.T) {
	lost := filepath.Join(t.TempDir(), "stacks")
	want := map[string]string{"site/app.yaml": "monday", "site/html/index.html": "page"}
	backuptest.WriteTree(t, lost, want)
	n := backuptest.NewNode(t, nodeconfig.Config{ManifestDir: lost})
	source := snapshotOf(n)
	testkit.Must(t, os.RemoveAll(lost))

	copied := mustRestore(n, NodeConfig{RootDir: t.TempDir(), Source: source, NewIdentity: true})
	if dir := copied.Start.ManifestDir; dir != copied.Root+"/manifests" || exists(lost) {
		t.Errorf("a copy reads %s, or has written to the directory of its original", dir)
	}
	start := mustRestore(n, NodeConfig{RootDir: t.TempDir(), Source: source}).Start
	if diff := cmp.Diff(backuptest.ReadTree(t, lost), want); diff != "" || start.ManifestDir != lost {
		t.Errorf("the node reads %s; its former directory (-got +want):\n%s", start.ManifestDir, diff)
	}
}

// The disk of the manifests was not mounted at the time of the snapshot.
func TestBackupWithoutManifestDirRemovesNoManifest(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "stacks")
	n := backuptest.NewNode(t, nodeconfig.Config{ManifestDir: dir})
	source := snapshotOf(n)
	backuptest.WriteTree(t, dir, map[string]string{"app.yaml": "friday"})

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if !exists(dir + "/app.yaml") {
		t.Error("the manifest is removed")
	}
}

func TestNewHostGetsTheDirectoriesThatPodsWrite(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	dir := n.ManifestDir() + "/db/data"
	backuptest.WriteTree(t, dir, map[string]string{"table": "monday"})
	testkit.Must(t, os.Chmod(dir, 0o710))
	addWriter(n, dir)
	source := snapshotOf(n)
	testkit.Must(t, os.RemoveAll(dir))

	mustRestore(n, NodeConfig{RootDir: t.TempDir(), Source: source})
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o710 {
		t.Errorf("got %v, %v; want a directory with its former mode", info, err)
	}
}

func TestRestoreLeavesVolumeBesideManifests(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	addWriter(n, n.ManifestDir()+"/db")
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"db/table": "monday"})
	source := snapshotOf(n)
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"db/table": "friday", "web.yaml": "friday"})

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	for name, want := range map[string]string{"db/table": "friday", "web.yaml": "kind: Pod"} {
		if got, err := os.ReadFile(filepath.Join(n.ManifestDir(), name)); string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestRestoreLeavesLinkedVolumeBesideManifests(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	addWriter(n, n.ManifestDir()+"/db")
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"data/db/table": "monday"})
	testkit.Must(t, os.Symlink("data/db", n.ManifestDir()+"/db"))
	source := snapshotOf(n)
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"data/db/table": "friday"})

	done := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if got, err := os.ReadFile(n.ManifestDir() + "/db/table"); string(got) != "friday" {
		t.Errorf("got %q, %v; want the present data", got, err)
	}
	if slices.ContainsFunc(done.Index.Files, func(e archive.Entry) bool { return strings.HasSuffix(e.Name, "/table") }) {
		t.Errorf("the snapshot has the volume's data: %v", done.Index.Files)
	}
}

func TestRestoreWritesToAMountBesideManifests(t *testing.T) {
	testenv.Need(t, "root")
	n := backuptest.NewNode(t, nodeconfig.Config{})
	disk := n.ManifestDir() + "/app/disk"
	testkit.Must(t, os.MkdirAll(disk, 0o755))
	testkit.Must(t, syscall.Mount("tmpfs", disk, "tmpfs", 0, ""))
	t.Cleanup(func() { testkit.Must(t, syscall.Unmount(disk, 0)) })
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"app/disk/conf/a": "monday", "app/disk/.holdfast-trash/1/table": "sunday"})
	source := snapshotOf(n)
	testkit.Must(t, os.RemoveAll(disk+"/.holdfast-trash"))
	testkit.Must(t, os.RemoveAll(disk+"/conf"))
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"web.yaml": "friday"})

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if diff := cmp.Diff(backuptest.ReadTree(t, n.ManifestDir()), map[string]string{"app/disk/conf/a": "monday", "web.yaml": "kind: Pod"}); diff != "" {
		t.Errorf("the manifest directory (-got +want):\n%s", diff)
	}
}

func TestRestoreLeavesReadOnlyManifestDir(t *testing.T) {
	testenv.Need(t, "root")
	n := backuptest.NewNode(t, nodeconfig.Config{})
	source := snapshotOf(n)
	dir := n.ManifestDir()
	testkit.Must(t, syscall.Mount("tmpfs", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { testkit.Must(t, syscall.Unmount(dir, 0)) })
	backuptest.WriteTree(t, dir, map[string]string{"web.yaml": "friday", "later.yaml": "friday"})
	testkit.Must(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))

	if got := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source}).LeftManifests; !slices.Equal(got, []string{"web.yaml"}) {
		t.Errorf("got %q as left unchanged, want web.yaml", got)
	}
}

func TestRestoredManifestDirIsPrivateUnlessItWasShared(t *testing.T) {
	testenv.Need(t, "root")
	for _, test := range []struct{ present, want fileperm.Permissions }{
		{present: fileperm.Permissions{Mode: 0o755}, want: fileperm.Permissions{Mode: 0o700}},
		{present: fileperm.Permissions{UID: 1000, GID: 50, Mode: 0o2770}, want: fileperm.Permissions{UID: 1000, GID: 50, Mode: 0o2770}},
	} {
		n := backuptest.NewNode(t, nodeconfig.Config{})
		testkit.Must(t, os.Chmod(n.ManifestDir(), 0o700))
		source := snapshotOf(n)
		testkit.Must(t, os.Remove(n.ManifestDir()+"/web.yaml"))
		testkit.Must(t, fileperm.Set(n.ManifestDir(), test.present))

		mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
		info, err := os.Stat(n.ManifestDir())
		testkit.Must(t, err)
		if got, err := fileperm.Read(n.ManifestDir(), info); err != nil || !cmp.Equal(got, test.want) {
			t.Errorf("got %+v, %v; want %+v", got, err, test.want)
		}
	}
}

func TestRestoreEditsLinkedManifestDir(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	checkout := filepath.Join(t.TempDir(), "checkout")
	testkit.Must(t, os.Rename(n.ManifestDir(), checkout))
	testkit.Must(t, os.Symlink(checkout, n.ManifestDir()))
	source := snapshotOf(n)
	backuptest.WriteTree(t, checkout, map[string]string{"web.yaml": "friday"})

	aside := mustRestore(n, NodeConfig{RootDir: n.Root, Source: source}).Aside
	for dir, want := range map[string]string{checkout: "kind: Pod", aside + "/manifests": "friday"} {
		if diff := cmp.Diff(backuptest.ReadTree(t, dir), map[string]string{"web.yaml": want}); diff != "" {
			t.Errorf("%s (-got +want):\n%s", dir, diff)
		}
	}
}

func TestDryRunChangesNothing(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	source := snapshotOf(n)
	backuptest.WriteTree(t, n.ManifestDir(), map[string]string{"web.yaml": "friday"})
	want := backuptest.ReadTree(t, n.Root)
	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source, DryRun: true})
	if diff := cmp.Diff(backuptest.ReadTree(t, n.Root), want); diff != "" {
		t.Error(diff)
	}
	missing := filepath.Join(t.TempDir(), "root")
	mustRestore(n, NodeConfig{RootDir: missing, Source: source, DryRun: true})
	if exists(missing) {
		t.Error("the root directory was created")
	}
}

func TestRestoreFromStream(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	whole, err := os.ReadFile(snapshotOf(n).File)
	testkit.Must(t, err)
	root := t.TempDir()
	truncated := Source{Source: archive.Source{Input: bytes.NewReader(whole[:len(whole)-4])}}
	if _, err := Node(t.Context(), NodeConfig{RootDir: root, Source: truncated, UsedFiles: yamlFiles, Progress: backuptest.Quiet{}}); !errors.Is(err, archive.ErrDamaged) {
		t.Errorf("without its end: got %v", err)
	}
	if _, err := instance.Open(root); !errors.Is(err, instance.ErrNone) {
		t.Errorf("after the failure: got %v, want no node", err)
	}
	mustRestore(n, NodeConfig{RootDir: root, Source: Source{Source: archive.Source{Input: bytes.NewReader(whole)}}})
	if in, err := instance.Open(root); err != nil || in.ID != n.ID {
		t.Errorf("got %+v, %v", in, err)
	}
}

func encrypt(n *backuptest.Node) (keyFile string) {
	n.T.Helper()
	keyFile = filepath.Join(n.T.TempDir(), "key")
	testkit.Must(n.T, keyring.Create(keyFile))
	testkit.Must(n.T, keyring.WriteSettings(n.Path("state"), keyring.Settings{KeyFile: keyFile}))
	return keyFile
}

func TestCopyHasItsOwnKey(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	want, err := os.ReadFile(encrypt(n))
	testkit.Must(t, err)
	root := t.TempDir()
	start := mustRestore(n, NodeConfig{RootDir: root, Source: snapshotOf(n), NewIdentity: true}).Start

	keyFile := archive.KeyFileOf(root)
	if got, _ := os.ReadFile(keyFile); filepath.Dir(keyFile) != root || !bytes.Equal(got, want) {
		t.Errorf("the copy uses %s, of %d bytes", keyFile, len(got))
	}
	if cfg, err := nodeconfig.Load(start.Config); err != nil || !cfg.Disks.Confine {
		t.Errorf("got %+v, %v; want the copy confined", cfg.Disks, err)
	}
}

func TestRestoreRetainsReclaimPolicy(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	putVolume := func(policy corev1.PersistentVolumeReclaimPolicy) {
		n.Put("persistentvolumes/pv", `{"apiVersion":"v1","kind":"PersistentVolume","metadata":{"name":"pv","uid":"1"},`+
			`"spec":{"hostPath":{"path":"/srv"},"persistentVolumeReclaimPolicy":"`+string(policy)+`"}}`)
	}
	putVolume(corev1.PersistentVolumeReclaimDelete)
	source := snapshotOf(n)
	putVolume(corev1.PersistentVolumeReclaimRetain)
	database := etcdstore.DatabaseFile(n.Path("etcd"))
	testkit.Must(t, os.MkdirAll(filepath.Dir(database), 0o700))
	var present bytes.Buffer
	testkit.Must(t, n.Store.Snapshot(&present))
	testkit.Must(t, os.WriteFile(database, present.Bytes(), 0o600))

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	store, err := nodeaccess.ReadStore(database, "")
	testkit.Must(t, err)
	if len(store.Volumes) != 1 || store.Volumes[0].Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		t.Errorf("got %v", store.Volumes)
	}
	if store.Restored == "" {
		t.Error("the store does not show that it was restored")
	}
}

func TestInspectEncryptedBackup(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	encrypt(n)
	source := snapshotOf(n).Source
	if index, err := archive.Verify(t.Context(), source, backuptest.Quiet{}); err != nil || index.ID != n.ID {
		t.Errorf("Verify: got %q, %v", index.ID, err)
	}
	var names []string
	testkit.Must(t, archive.List(t.Context(), source, "/manifests/", func(f archive.File) error {
		names = append(names, f.Name)
		return nil
	}))
	if !slices.Equal(names, []string{"manifests/web.yaml"}) {
		t.Errorf("List: got %q", names)
	}
	var content strings.Builder
	if err := archive.ExtractFile(t.Context(), source, names[0], &content); err != nil || content.String() != "kind: Pod" {
		t.Errorf("ExtractFile: got %q, %v", content.String(), err)
	}
	if err := archive.ExtractFile(t.Context(), source, "manifests/missing.yaml", io.Discard); err == nil {
		t.Error("a missing file was extracted")
	}

	info, err := os.Stat(source.File)
	testkit.Must(t, err)
	testkit.Must(t, os.Truncate(source.File, info.Size()-1))
	if err := archive.ExtractFile(t.Context(), source, names[0], io.Discard); !errors.Is(err, archive.ErrDamaged) {
		t.Errorf("a truncated backup: got %v", err)
	}
	source.KeyFile += ".missing"
	if _, err := archive.Verify(t.Context(), source, backuptest.Quiet{}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without the key: got %v", err)
	}
}

func TestUnfinishedRestoreIsReportedUntilItIsRepeated(t *testing.T) {
	n := backuptest.NewNode(t, nodeconfig.Config{})
	source := snapshotOf(n)
	backuptest.WriteTree(t, n.Root, map[string]string{instance.UnfinishedRestore: ""})

	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source, DryRun: true})
	if problems := unfinished.Problems(n.Root); len(problems) != 1 {
		t.Errorf("after a dry run: got %v, want one problem", problems)
	}
	mustRestore(n, NodeConfig{RootDir: n.Root, Source: source})
	if problems := unfinished.Problems(n.Root); len(problems) != 0 {
		t.Errorf("after the restore: got %v", problems)
	}
}
