//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"sync"
	"testing"

	fusefs "github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestBackupHasWhatPodsWrite runs applications without any annotation. A storage driver has its own directory, of
// which another application uses a part, and two applications share a download directory.
func TestBackupHasWhatPodsWrite(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, srv := newRepository(t), t.TempDir()
	db, downloads, driver, share := srv+"/db", srv+"/downloads", srv+"/driver", srv+"/share"
	for _, dir := range []string{db, downloads, driver + "/volume", srv + "/export/files", share} {
		testkit.Must(t, os.MkdirAll(dir, 0o755))
	}
	testkit.Must(t, os.Symlink(downloads, srv+"/link"))
	unmountShare := mountShare(t, srv+"/export", share)
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	apps := map[string][]string{
		"db": {"data=" + db, "downloads=" + downloads}, "fetcher": {"data=" + srv + "/link"},
		"driver": {"data=" + driver}, "consumer": {"data=" + driver + "/volume"}, "remote": {"data=" + share + "/files"},
	}
	for name, volumes := range apps {
		n.write(name+".yaml", annotated(dataApp(name, volumes...), sharesData))
	}
	setNotes := func(text string) {
		for name := range apps {
			n.kubectl("exec", "deployment/"+name, "--", "/demo", "write", "/data/note", text)
		}
	}
	for name := range apps {
		n.holdfast("wait", name)
	}
	setNotes("good")
	n.wantOutput(n.holdfast("backup", "--now"), "Backup complete")
	n.wantBackupProblems()

	n.subtest("a restore leaves the directories of other applications", func(*testing.T) {
		setNotes("new")
		n.wantOutput(n.holdfast("restore", "--latest", "--application", "db", "--overwrite"), downloads+" is left out")
		n.holdfast("restore", "--latest", "--application", "driver", "--overwrite")
		for name, want := range map[string]string{"db": "good", "driver": "good", "fetcher": "new", "consumer": "new"} {
			n.readsNote("deployment/"+name, want)
		}
		n.holdfast("restore", "--latest", "--claim", downloads, "--overwrite")
		n.readsNote("deployment/fetcher", "good")
		n.readsNote("deployment/db", "good")
	})

	n.subtest("a share reconnects", func(t *testing.T) {
		unmountShare()
		mountShare(t, srv+"/export", share)
		n.wantOutput(n.holdfast("backup", "--now"), "Backup complete")
		n.awaitEnd(health.VolumeDiskMissing, "")
	})
}

// TestBackupOfAnotherDirectory replaces directories and a nested disk while their pods run.
func TestBackupOfAnotherDirectory(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, srv := newRepository(t), t.TempDir()
	db, library := srv+"/db", srv+"/library"
	mountDisk := func() {
		device := testenv.LoopDevice(t, 16<<20)
		disktest.Mkfs(t, "ext4", device)
		disktest.Mount(t, device, library+"/disk", "ext4")
		writeFile(t, library+"/disk/note", "saved")
	}
	mountDisk()
	testkit.WriteFile(t, db+"/note", "saved")
	n := newIsolatedHost(t).startNode(t, repo.settings("hostPaths: ["+library+"/disk]"))
	n.write("db.yaml", dataApp("db", "data="+db))
	n.write("library.yaml", dataApp("library", "data="+library+",live"))
	n.holdfast("wait", "db")
	n.holdfast("wait", "library")
	n.holdfast("backup", "--now")

	n.mustShell("cd " + srv + "; mv db db.old; cp -a db.old db; echo stale >db/note")
	n.awaitProblem(health.VolumeDiskMissing, "")
	n.fails("holdfast status db", db+" was moved or replaced")
	n.holdfast("status", "library")
	n.fails("holdfast backup --now", "it lacks "+db+": "+db+" was moved or replaced")
	n.fails("holdfast backup --volumes "+t.TempDir(), db+" was moved or replaced")
	n.wantOutput(n.holdfast("restic", "dump", "--path", "/holdfast/host"+db, "latest", "/holdfast/host"+db+"/note"), "saved")
	n.holdfast("stop", "db")
	n.holdfast("start", "db")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.holdfast("backup", "--now")

	t.Log("a subPath counts too, but not if it is a symlink or a file")
	site := srv + "/site"
	n.mustShell("mkdir -p " + site + "/{db,v1,v2}; cd " + site + "; ln -s v1 current; touch conf")
	n.write("site.yaml", server("site", "volumeMounts: [{name: v, mountPath: /db, subPath: db}, {name: v, mountPath: /current, subPath: current}, "+
		"{name: v, mountPath: /conf, subPath: conf}],", "volumes: [{name: v, hostPath: {path: "+site+"}}]"))
	n.holdfast("wait", "site")
	n.mustShell("cd " + site + "; ln -sfn v2 current; mv conf conf~; touch conf")
	n.holdfast("backup", "--now")
	n.mustShell("cd " + site + "; mv db db.old; cp -a db.old db")
	n.fails("holdfast backup --now", site+" was moved or replaced")
	n.holdfast("stop", "site")

	disktest.Unmount(t, library+"/disk")
	n.fails("holdfast backup --now", "it lacks "+library+"/disk: the disk of "+library+"/disk is not mounted")
	mountDisk()
	n.fails("holdfast backup --now", library+"/disk was moved or replaced")

	t.Log("a file of the stopped node has the directory of a stopped application")
	n.holdfast("stop", "db")
	testkit.Must(t, os.Remove(n.root+"/state/backup-host-paths.json"))
	n.holdfast("down")
	file := filepath.Join(t.TempDir(), "node.tar.zst")
	n.holdfast("backup", "--volumes", file)
	n.wantOutput(n.holdfast("backup-file", "verify", file), db)
}

// TestBackupOfProjectDirectories keeps data next to its manifest: in the manifest directory, and in a linked directory.
func TestBackupOfProjectDirectories(t *testing.T) {
	t.Parallel()
	repo, project := newRepository(t), t.TempDir()
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	shop := n.root + "/manifests/shop"
	for name, dir := range map[string]string{"shop": shop, "wiki": project} {
		testkit.WriteFile(t, dir+"/data/note", "monday\n")
		testkit.WriteFile(t, dir+"/data/settings.json", "{}")
		testkit.Must(t, os.Symlink("note", dir+"/data/latest"))
		testkit.WriteFile(t, dir+"/app.yaml", dataApp(name, "data="+dir+"/data"))
	}
	testkit.Must(t, os.Symlink(project, n.root+"/manifests/wiki"))
	wantNotes := func(text string) {
		t.Helper()
		for _, name := range []string{"shop", "wiki"} {
			n.waitForApp(name)
			n.readsNote("deployment/"+name, text)
		}
	}
	wantNotes("monday")
	n.wantOutput(n.holdfast("backup", "--now"), "Backup complete")

	t.Log("a backup without volumes leaves the data as it is")
	file := filepath.Join(t.TempDir(), "node.tar.zst")
	n.holdfast("backup", file)
	testkit.WriteFile(t, shop+"/data/note", "friday\n")
	testkit.WriteFile(t, project+"/data/note", "friday\n")
	n.holdfast("down")
	n.holdfast("restore", file)
	n.up()
	wantNotes("friday")

	t.Log("both directories are lost")
	n.holdfast("down")
	n.mustShell("rm -r " + project + " " + shop + " " + n.root + "/manifests/wiki")
	n.holdfast(append([]string{"restore"}, repo.flags()...)...)
	n.up()
	wantNotes("monday")
}

// mountShare shows a directory through FUSE. Each mount has its own device and inode numbers.
func mountShare(t *testing.T, dir, point string) (unmount func()) {
	t.Helper()
	root, err := fusefs.NewLoopbackRoot(dir)
	testkit.Must(t, err)
	_, err = fusefs.Mount(point, root, &fusefs.Options{MountOptions: fuse.MountOptions{DirectMountStrict: true, AllowOther: true, FsName: "nas:/export"}})
	testkit.Must(t, err)
	unmount = sync.OnceFunc(func() { testkit.Must(t, unix.Unmount(point, unix.MNT_DETACH)) })
	t.Cleanup(unmount)
	return unmount
}
