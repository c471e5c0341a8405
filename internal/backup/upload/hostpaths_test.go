package upload

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/offsite"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// addTemplate creates a directory with the note "first", and a Deployment in the API that annotates it.
func (h host) addTemplate(name, mode string) (dir string) {
	dir = h.Disk + "/" + name
	h.WriteNote("first", dir)
	h.AddWorkload(name, dir, mode)
	return dir
}

func (h host) restrict() {
	h.Put("namespaces/web", json.RawMessage(`{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "web"}}`))
	h.Configure(func(c *nodeconfig.Config) { c.Security.PodSecurity = "baseline" })
}

// omittedPaths returns the paths that the index of the newest backup names as omitted.
func (h host) omittedPaths() (paths []string) {
	h.T.Helper()
	client, err := repository.NewClient(h.Settings.Backups, restic.Config{})
	testkit.Must(h.T, err)
	testkit.Must(h.T, repository.WithState(h.T.Context(), client, h.Runs()[0], h.T.TempDir(), func(source archive.Source) error {
		index, err := archive.ReadIndex(source)
		for _, o := range index.Omitted {
			if o.Path != "" {
				paths = append(paths, o.Path)
			}
		}
		return err
	}))
	return paths
}

func TestOnlyTheOwnersTemplatesCountInARestrictedNamespace(t *testing.T) {
	h := newHost(t)
	former := h.addTemplate("former", "live")
	h.backUp()
	h.wantBackedUp("first", former)

	h.restrict()
	private, unannotated := h.addTemplate("private", "live"), h.addTemplate("unannotated", "")
	// A user has changed the annotations of the owner's workload and static pod.
	declared, static := h.addTemplate("declared", "tyop"), h.addTemplate("static", "exclude")
	h.SetApplications(control.Application{Name: "site", HostVolumes: []hostvolume.Volume{{Path: declared, Name: "v", Mode: "live"}}})
	h.SetStaticHostVolumes(hostvolume.Volume{Path: static, Name: "v", Mode: "live"})
	for _, state := range []string{"running", "stopped"} {
		t.Log("the node is", state)
		steps := &backuphost.Steps{T: t}
		h.mustRun(Config{Progress: steps})
		h.wantBackedUp("first", declared, static)
		h.wantBackedUp("", private, unannotated, former)
		steps.Want("Warning: Deployment web/former")
		if got := h.omittedPaths(); state == "running" && !slices.Equal(got, []string{former}) {
			t.Errorf("the backup names %q as omitted, want only %s", got, former)
		}
		h.Stop()
	}
}

func TestRecordOfAnEarlierRelease(t *testing.T) {
	for name, want := range map[string]string{"unrestricted": "first", "restricted": ""} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			if name == "restricted" {
				h.restrict()
			}
			dir := h.Disk + "/recorded"
			h.WriteNote("first", dir)
			h.Stop()
			testkit.WriteFile(t, h.Path("state/backup-host-paths.json"), fmt.Sprintf(`{"version": 1, "volumes": [{"path": %q, "volume": "v", "mode": "live"}]}`, dir))

			for range 2 { // The first run must not make the record look checked.
				steps := &backuphost.Steps{T: t}
				h.mustRun(Config{Progress: steps})
				h.wantBackedUp(want, dir)
				if want == "" {
					steps.Want("an earlier release recorded it")
				}
			}
		})
	}
}

func TestLinkThatAppearsDuringABackupIsNotFollowed(t *testing.T) {
	h := newHost(t)
	private := h.Disk + "/private"
	h.WriteNote("private", private)
	dir := h.AddHostDirectory("site/uploads", "first")
	// The link appears after the last check of the path.
	h.mustRun(Config{Progress: &backuphost.Steps{T: t, OnStep: func(step string) {
		if step == dir+": uploading without a freeze" {
			testkit.Must(t, os.Rename(dir, dir+".old"))
			testkit.Must(t, os.Symlink(private, dir))
		}
	}}})
	h.wantFailure(h.part(dir).Failure, "not a directory")
	h.wantBackedUp("", dir)
}

// omissions returns the names of the parts that make the last backup incomplete.
func (h host) omissions() (names []string) {
	for _, p := range h.Status().Parts {
		if p.Omission() != (offsite.Failure{}) {
			names = append(names, p.Name)
		}
	}
	return names
}

func (h host) wantOmissions(want ...string) {
	h.T.Helper()
	if got := h.omissions(); !slices.Equal(got, want) {
		h.T.Errorf("the backup is incomplete because of %q, want %q", got, want)
	}
}

func TestMediaLibraryWaitsForAChoice(t *testing.T) {
	h := newHost(t)
	config, films := h.addTemplate("config", ""), h.addTemplate("films", "")
	// The film is sparse, and the later runs exclude it, so that no test reads 10 GiB.
	testkit.WriteFile(t, films+"/big/film", "")
	testkit.Must(t, os.Truncate(films+"/big/film", coverage.MaxUnaskedBytes))
	h.backUp()
	h.wantBackedUp("first", db, config)
	h.wantBackedUp("", films)
	h.wantOmissions(films)
	if hint, want := h.part(films).Failure.Hint, films+" a mode in backups.paths"; !strings.Contains(string(hint), want) {
		t.Errorf("the remedy %q does not have %q", hint, want)
	}

	h.AddWorkload("films", films, "exclude")
	h.backUp()
	h.wantOmissions()

	h.AddWorkload("films", films, "")
	h.AddWorkload("player", films+"/big", "exclude")
	h.backUp()
	h.wantBackedUp("first", films)
	h.wantOmissions()

	t.Log("a directory that is gone keeps its backup")
	testkit.Must(t, os.RemoveAll(config))
	h.backUp()
	h.wantBackedUp("first", config)
	h.wantOmissions(config)
}

func TestListedPathOverridesAnnotations(t *testing.T) {
	h := newHost(t)
	data, torrents := h.addTemplate("data", "live"), h.addTemplate("other", "exclude")
	photos := data + "/photos"
	h.WriteNote("first", photos)
	h.Configure(func(c *nodeconfig.Config) {
		c.Backups.Paths = nodeconfig.PathModes{data: "exclude", photos: "live", torrents: "consistent", h.Dir(db): "exclude"}
	})
	h.backUp()
	h.wantBackedUp("first", photos, torrents)
	h.wantBackedUp("", data, db)
	h.wantOmissions()
	if got := h.part(photos); got.Mode != "live" || got.Source.Listed != photos {
		t.Errorf("got the status %+v, want the mode live from the configuration", got)
	}
}

func TestLibraryThatIsFilledLaterWaitsToo(t *testing.T) {
	h := newHost(t)
	films := h.addTemplate("films", "")
	testkit.Must(t, os.RemoveAll(films))
	testkit.Must(t, os.MkdirAll(films+"/new", 0o755))
	for range 2 {
		h.backUp()
		h.wantOmissions()
	}

	testkit.WriteFile(t, films+"/new/film", "")
	testkit.Must(t, os.Truncate(films+"/new/film", coverage.MaxUnaskedBytes+1))
	for range 2 {
		h.backUp()
		h.wantOmissions(films)
	}

	testkit.Must(t, os.Truncate(films+"/new/film", 1))
	h.backUp()
	h.wantOmissions()
	if h.part(films).New {
		t.Error("a directory whose data has a backup is still subject to the limit")
	}
}

func TestCSIClaimMustBeExcluded(t *testing.T) {
	h := newHost(t)
	driver := h.addTemplate("driver", "")
	h.AddCSIClaim(media, "")
	h.backUp()
	h.wantBackedUp("first", db, driver)
	h.wantOmissions(media)

	h.AddCSIClaim(media, "exclude")
	h.backUp()
	h.wantOmissions()
}

func TestStoppedNodeHasTheDirectoriesOfItsManifests(t *testing.T) {
	h := newHost(t)
	stopped, static := h.Disk+"/stopped", h.Disk+"/static"
	h.WriteNote("first", stopped, static)
	h.SetApplications(control.Application{Name: "site", Stopped: true, HostVolumes: []hostvolume.Volume{{Path: stopped, Name: "v"}}})
	h.SetStaticHostVolumes(hostvolume.Volume{Path: static, Name: "v"})
	h.backUp()
	h.Stop()
	h.WriteNote("second", stopped, static)
	h.mustRun(Config{})
	h.wantBackedUp("second", stopped, static)
}
