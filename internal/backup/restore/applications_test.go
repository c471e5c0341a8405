package restore

import (
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/test/harness/backuphost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// inSubPaths returns an application that writes some subPaths of the claim db.
func inSubPaths(name string, subPaths ...string) control.Application {
	app := control.Application{Name: name, Claims: []string{db}}
	for _, subPath := range subPaths {
		app.Mounts = append(app.Mounts, control.Mount{Volume: db, SubPath: subPath, Writable: true})
	}
	return app
}

func (h *host) applicationConfig(name string) ClaimConfig {
	h.T.Helper()
	data, err := VolumesOfApplication(h.T.Context(), h.Instance, name)
	testkit.Must(h.T, err)
	return ClaimConfig{Overwrite: true, AnyClaim: true, Application: name, Data: data}
}

func (h *host) restoreApplication(name string) error {
	cfg := h.applicationConfig(name)
	return h.restoreClaims(h.T.Context(), cfg, cfg.Data.Own...)
}

func TestApplicationsShareAClaim(t *testing.T) {
	t.Parallel()
	for name, backUp := range map[string]func(*host){
		"file":       (*host).backUpToFile,
		"repository": (*host).backUpToRepository,
		"stream":     func(h *host) { h.backUpToFile(); h.stream(0) },
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			wiki, later, blog := h.Dir(db)+"/apps/w[i]ki", h.Dir(db)+"/later", h.Dir(db)+"/blog"
			h.WriteNote(saved, wiki, blog)
			backUp(h)
			h.WriteNote(present, db, wiki, later, blog)
			h.SetApplications(control.Application{Name: "storage", Claims: []string{db}}, inSubPaths("wiki", "apps/w[i]ki", "later"), inSubPaths("blog", "blog"))

			testkit.Must(t, h.restoreApplication("wiki"))
			h.WantNote(saved, wiki)
			h.WantNote(present, db, later, blog)
			h.wantCalls("stop wiki", "start wiki")
			h.steps.Want("not in the backup, and left unchanged: later")
			h.steps.Want("blog (application blog)")

			if name != "stream" {
				cfg := h.applicationConfig("blog")
				cfg.DryRun = true
				testkit.Must(t, h.restoreClaims(t.Context(), cfg, db))
				testkit.Must(t, h.restoreApplication("blog"))
				h.wantCalls("stop blog", "start blog")
			}
			h.WriteNote("newer", blog)
			_, err := h.undo(h.applicationConfig("wiki"))
			testkit.Must(t, err)
			h.WantNote(present, db, wiki, later)
			h.WantNote("newer", blog)
			h.wantCalls("stop wiki", "start wiki")
			h.wantUnfinished(false)
		})
	}
}

func TestOnlyThePartIsRead(t *testing.T) {
	t.Parallel()
	for name, backUp := range map[string]func(*host){"file": (*host).backUpToFile, "repository": (*host).backUpToRepository} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			// This disk has no space for a second copy of the library.
			dir := h.BackupDisk + "/srv"
			wiki, library := dir+"/wiki", dir+"/library"
			h.WriteNote(saved, wiki, library)
			testkit.Must(t, os.WriteFile(library+"/film", make([]byte, 40<<20), 0o644))
			h.AddWorkload("library", dir, "")
			backUp(h)

			h.WriteNote(present, wiki, library)
			cfg := ClaimConfig{Overwrite: true}
			cfg.Data.Only = map[string][]string{dir: {"wiki"}}
			testkit.Must(t, h.restoreClaims(t.Context(), cfg, dir))
			h.WantNote(saved, wiki)
			h.WantNote(present, library)
		})
	}
}

func TestHardLinkBetweenSubPaths(t *testing.T) {
	h := newHost(t)
	first, second := h.Dir(db)+"/first", h.Dir(db)+"/second"
	h.WriteNote(saved, first)
	testkit.Must(t, os.Mkdir(second, 0o755))
	testkit.Must(t, os.Link(h.NoteFile(first), h.NoteFile(second)))
	h.backUpToFile()
	file := h.source
	h.SetApplications(inSubPaths("first", "first"), inSubPaths("second", "second"))

	var rejected []error
	for app, dir := range map[string]string{"first": first, "second": second} {
		h.source = file
		h.WriteNote(present, dir)
		testkit.Must(t, h.restoreApplication(app))
		h.WantNote(saved, dir)

		h.stream(0)
		if err := h.restoreApplication(app); err != nil {
			rejected = append(rejected, err)
		}
		h.WantNote(saved, dir)
	}
	if len(rejected) != 1 {
		t.Fatalf("got %v, want an error for the name that the stream has last", rejected)
	}
	backuphost.WantError(t, rejected[0], archive.ErrStream.Error())
}
