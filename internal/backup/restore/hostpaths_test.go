package restore

import (
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/backupfile"
	"github.com/holdfast-dev/holdfast/internal/backup/backuptest"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/rootswap"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// newHostWithDirectories makes the test parallel, and returns a host that backs up directories of its disk.
func newHostWithDirectories(t *testing.T, names ...string) *host {
	t.Helper()
	t.Parallel()
	h := newSerialHost(t)
	for _, name := range names {
		h.AddHostDirectory(name, saved)
	}
	return h
}

func wantLeft(t *testing.T, done Restored, dir string, cause error) {
	t.Helper()
	if left := done.LeftHostPaths; len(left) != 1 || left[0].Name != dir || !errors.Is(left[0].Cause, cause) {
		t.Errorf("got %+v as left unchanged, want %s because %v", left, dir, cause)
	}
}

func TestNodeRestoresHostDirectories(t *testing.T) {
	t.Parallel()
	for name, backUp := range map[string]func(*host){"file": (*host).backUpToFile, "repository": (*host).backUpToRepository} {
		t.Run(name, func(t *testing.T) { testNodeRestoresHostDirectories(t, backUp) })
	}
}

func testNodeRestoresHostDirectories(t *testing.T, backUp func(*host)) {
	h := newHostWithDirectories(t, "site")
	outer, inner := h.Disk+"/site", h.Disk+"/site/db"
	h.WriteNote(saved, inner)
	h.AddWorkload("db", inner, "")
	backUp(h)
	h.Stop()

	t.Log("they are missing")
	testkit.Must(t, os.RemoveAll(outer))
	h.mustRestoreNode(NodeConfig{DryRun: true})
	h.WantNote("", outer, inner)
	h.mustRestoreNode(NodeConfig{})
	h.WantNote(saved, outer, inner)

	t.Log("one has files")
	h.WriteNote(present, outer)
	testkit.Must(t, os.RemoveAll(inner))
	wantLeft(t, h.mustRestoreNode(NodeConfig{}), outer, errHasFiles)
	h.WantNote(present, outer)
	h.WantNote(saved, inner)

	t.Log("one undo reverses the replacement of both")
	h.WriteNote(present, inner)
	h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
	h.WantNote(saved, outer, inner)
	h.mustUndo()
	h.WantNote(present, outer, inner)

	t.Log("the inner one is excluded")
	h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite, Exclude: []string{inner}})
	h.WantNote(saved, outer)
	h.WantNote(present, inner)
}

func TestNodeRestoreLeavesALaterVolumeInsideADirectory(t *testing.T) {
	h := newHostWithDirectories(t, "srv")
	outer, later := h.Disk+"/srv", h.Disk+"/srv/blog"
	h.backUpToRepository()
	h.WriteNote(present, outer, later)
	h.AddWorkload("blog", later, "")
	h.Stop()

	h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
	h.WantNote(saved, outer)
	h.WantNote(present, later)
}

func TestDirectoryReturnsWithTheMissingVolumesInsideIt(t *testing.T) {
	h := newHostWithDirectories(t, "site")
	outer, missing, used := h.Disk+"/site", h.Disk+"/site/db", h.Disk+"/site/uploads"
	h.WriteNote(saved, missing, used)
	h.AddWorkload("db", missing, "")
	h.AddWorkload("uploads", used, "")
	h.backUpToRepository()
	h.WriteNote(present, outer, used)
	testkit.Must(t, os.RemoveAll(missing))

	testkit.Must(t, h.overwrite(outer))
	h.WantNote(saved, outer, missing)
	h.WantNote(present, used)
}

// The index of 0.12.0 has no links.
func TestLinkOfAnEarlierReleaseIsTakenFromItsRecord(t *testing.T) {
	stage, err := rootswap.NewDryRunStage(t.TempDir())
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, stage.Discard()) })
	testkit.WriteFile(t, stage.Path(instance.OwnerLinks), `{"version": 1, "links": {"/stacks/wiki/data": "/disk/wiki", "/stacks/old": "/disk/old", "/srv": "/disk"}}`)
	index := archive.Index{ManifestDir: "/stacks", Volumes: []*claimdata.Volume{claimdata.HostDirectory("/stacks/wiki/data"), claimdata.HostDirectory("/srv/db")}}

	r := &restoration{stage: stage, backup: &archive.Reader{Index: index}}
	if got, want := r.savedLinks(), map[string]string{"wiki/data": "/disk/wiki"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A backup of an earlier release may have any directory that a user has named.
func TestRestoreFollowsNoLinkOfAContainer(t *testing.T) {
	for name, writable := range map[string]func(*host) string{
		"in a claim": func(h *host) string {
			h.AddClaim(db, saved)
			return h.Dir(db)
		},
		"in the hostPath volume of a stopped application": func(h *host) string {
			dir := h.Disk + "/uploads"
			h.SetApplications(control.Application{Name: "site", Stopped: true, HostPaths: []string{dir}})
			return dir
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHostWithDirectories(t)
			private := h.Disk + "/private"
			dir := h.AddHostDirectory(strings.TrimPrefix(writable(h), h.Disk)+"/files", saved)
			h.backUpToRepository()
			h.WriteNote(present, private)
			testkit.Must(t, os.RemoveAll(dir))
			testkit.Must(t, os.Symlink(private, dir))

			backuphost.WantError(t, h.overwrite(dir), dir+" is a symlink")
			h.Stop()
			h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
			h.WantNote(present, private)
		})
	}
}

// The store has nothing of a stopped application, and a restore replaces the node's own record of its directories.
func TestDirectoryOfAStoppedApplicationIsNoManifest(t *testing.T) {
	t.Parallel()
	h := newSerialHost(t)
	dir := h.ManifestDir() + "/blog/data"
	h.WriteNote(saved, dir)
	h.SetApplications(control.Application{Name: "blog", Stopped: true, HostPaths: []string{dir}, HostVolumes: []hostvolume.Volume{{Name: "v", Path: dir}}})
	h.source = archive.Source{File: h.BackupDisk + "/node.backup"}
	_, err := backupfile.Create(t.Context(), backupfile.Config{Instance: h.Instance, File: h.source.File, UsedFiles: yamlFiles, Progress: backuptest.Quiet{}})
	testkit.Must(t, err)
	h.WriteNote(present, dir)
	h.Stop()

	index := h.mustRestoreNode(NodeConfig{}).Index
	h.WantNote(present, dir)
	if slices.ContainsFunc(index.Files, func(e archive.Entry) bool { return strings.HasSuffix(e.Name, "/note") }) {
		t.Errorf("the backup has the directory among its manifests: %v", index.Files)
	}
	if !slices.ContainsFunc(index.Omitted, func(o claimdata.Omission) bool { return o.Path == dir }) {
		t.Errorf("the backup does not say that it lacks the directory: %v", index.Omitted)
	}
}

// The disk is nearly full, so the node would erase the replaced files from its trash.
func TestNodeRestoreErasesNoHostDirectory(t *testing.T) {
	h := newHostWithDirectories(t)
	disk := h.Disk + "/small"
	disktest.Tmpfs(t, disk)
	dir := h.AddHostDirectory("small/site", saved)
	h.backUpToRepository()
	h.Stop()
	h.WriteNote(present, dir)
	disktest.Fill(t, disk+"/filler")
	h.LeaveFree(disk, 1<<20)

	done := h.mustRestoreNode(NodeConfig{Conflict: claimdata.Overwrite})
	h.WantNote(present, dir)
	wantLeft(t, done, dir, errNoRoom)
}

func TestHostDirectoryOfARunningNode(t *testing.T) {
	h := newHostWithDirectories(t, "site", "site/db")
	site, inner, uploads, logs := h.Disk+"/site", h.Disk+"/site/db", h.Disk+"/site/uploads", h.Disk+"/site/logs"
	h.WriteNote(saved, uploads, logs)
	h.backUpToRepository()
	h.WriteNote(present, site, inner, uploads, logs)
	// Only HostPaths can be written to.
	h.SetApplications(
		control.Application{Name: "reader", HostVolumes: []hostvolume.Volume{{Path: site}}},
		control.Application{Name: "writer", HostPaths: []string{uploads}, HostVolumes: []hostvolume.Volume{{Path: uploads}}},
	)
	backuphost.WantError(t, h.overwrite(uploads), "only as a part of "+site)

	testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, Exclude: []string{logs}}, site))
	h.WantNote(saved, site, uploads)
	h.WantNote(present, inner, logs)
	h.steps.Want(uploads + " of application writer is inside it")
	h.wantCalls("stop writer", "restart reader", "start writer")
}

func TestBackupFileHasTheCoverageOfARun(t *testing.T) {
	h := newHost(t)
	site, films, cache := h.Disk+"/site", h.Disk+"/films", h.Disk+"/site/cache"
	h.WriteNote(saved, site, films, cache)
	testkit.WriteFile(t, films+"/film", "")
	testkit.Must(t, os.Truncate(films+"/film", coverage.MaxUnaskedBytes))
	h.AddWorkload("site", site, "")
	h.AddWorkload("films", films, "")
	h.AddWorkload("cache", cache, "exclude")
	h.Annotate(media, wellknown.Backup, wellknown.BackupExclude)
	h.AddCSIClaim("shop/csi", "")

	file := h.BackupDisk + "/node.backup"
	backUp := func(selection archive.Selection, wantMissing ...string) archive.Index {
		t.Helper()
		done, err := backupfile.Create(t.Context(), backupfile.Config{Instance: h.Instance, File: file, Volumes: true, Claims: selection, Progress: h.steps})
		testkit.Must(t, err)
		var missing []string
		for _, o := range done.Missing() {
			missing = append(missing, o.Claim)
		}
		if !slices.Equal(missing, wantMissing) || done.Former != "" {
			t.Errorf("got %q as missing and the former file %q, want %q and none", missing, done.Former, wantMissing)
		}
		index, err := archive.Verify(t.Context(), archive.Source{File: file}, h.steps)
		testkit.Must(t, err)
		return index
	}
	if index := backUp(archive.Selection{}, films, "shop/csi"); !index.Has(db) || !index.Has(site) || len(index.Volumes) != 2 {
		t.Errorf("got the volumes %v, want %s and %s", index.Volumes, db, site)
	}
	backUp(archive.Selection{Except: []string{films, "shop/csi"}})

	h.source = archive.Source{File: file}
	h.WriteNote(present, site, cache)
	testkit.Must(t, h.overwrite(site))
	h.WantNote(saved, site)
	h.WantNote(present, cache)

	t.Log("a directory that has a backup stays included")
	backUp(archive.Selection{Only: []string{db, site, films}})
	if index := backUp(archive.Selection{}, "shop/csi"); !index.Has(films) {
		t.Errorf("got the volumes %v, want %s among them", index.Volumes, films)
	}
}

func TestRestoreErasesForSpaceOnlyOnRequest(t *testing.T) {
	h := newHostWithDirectories(t)
	disk := h.Disk + "/small"
	disktest.Tmpfs(t, disk)
	dir := h.AddHostDirectory("small/site", saved)
	h.backUpToRepository()
	h.WriteNote(present, dir)
	disktest.Fill(t, disk+"/filler")
	h.LeaveFree(disk, 1<<20)

	if err := h.overwrite(dir); !errors.Is(err, ErrMustErase) {
		t.Errorf("got %v, want %v", err, ErrMustErase)
	}
	h.WantNote(present, dir)
	testkit.Must(t, h.restoreClaims(t.Context(), ClaimConfig{Overwrite: true, Confirm: accept}, dir))
	h.WantNote(saved, dir)
}

// A file server mounts the parent of the manifest directory.
func TestVolumeAroundTheManifestsLeavesThem(t *testing.T) {
	h := newHost(t)
	shared := h.AddHostDirectory("srv", saved)
	manifests := shared + "/manifests"
	h.WriteNote(saved, manifests)
	h.Configure(func(cfg *nodeconfig.Config) { cfg.ManifestDir = manifests })
	h.backUpToFile()

	h.WriteNote(present, shared, manifests, manifests+"/shop")
	testkit.Must(t, h.overwrite(shared))
	h.WantNote(saved, shared)
	h.WantNote(present, manifests, manifests+"/shop")
	h.steps.Want(manifests + " is the node's manifest directory, and is left unchanged")

	h.mustUndo()
	h.WantNote(present, shared, manifests, manifests+"/shop")
}
