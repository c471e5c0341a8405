package holdfastcmd

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/archive"
	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/backup/restore"
	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

func TestCommandForDeferredClaimNamesFile(t *testing.T) {
	for again, want := range map[shellword.Line]string{
		shellword.Command("holdfast restore node.tar.zst"): "holdfast restore node.tar.zst --claim shop/db --overwrite",
		{}: "holdfast restore FILE --claim shop/db --overwrite",
	} {
		var out strings.Builder
		f := restoreFlags{overwrite: true}
		f.printRestored(&out, &instance.Instance{Root: instance.DefaultRoot}, again, restore.Restored{Deferred: []string{"shop/db"}})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %q, want it to contain %q", out.String(), want)
		}
	}
}

func TestProgressOfFewBytesHasUnit(t *testing.T) {
	var out strings.Builder
	m := newMeter(&out)
	m.Begin("shop/db", 0)
	m.due = time.Time{}
	m.Add(3)
	if got, want := out.String(), "shop/db: 3 B\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestExclusionInsideDirectory(t *testing.T) {
	inner := t.TempDir()
	outer := filepath.Dir(inner)
	for _, test := range []struct {
		name     string
		undo, ok bool
	}{
		{name: inner, ok: true},
		{name: inner + "typo"},
		{name: filepath.Dir(outer)},
		{name: inner, undo: true},
		{name: outer, undo: true, ok: true},
	} {
		f := restoreFlags{undo: test.undo}
		if err := f.checkExclusion(test.name, []string{outer}); (err == nil) != test.ok {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestResultsOfRestore(t *testing.T) {
	at := time.Date(2027, 1, 5, 11, 55, 8, 0, time.Local)
	part := func(name string, lead time.Duration) archive.Part {
		return archive.Part{Name: name, Time: at.Add(-lead), Volume: claimdata.HostDirectory(name)}
	}
	index := archive.Index{Parts: []archive.Part{part("/db", 3*time.Second), part("/films", 70*time.Minute), part("/other", time.Hour)}}
	index.Volumes = []*claimdata.Volume{claimdata.HostFile("/app.json"), {Claim: "shop/config"}, {Claim: "shop/later"}}
	done := restore.RestoredClaims{Index: index, Only: map[string][]string{"shop/config": {"shop"}, "shop/later": nil}}
	f := restoreFlags{repository: repositoryFlags{selectedTime: at}, data: coverage.ApplicationData{Shared: []coverage.SharedPlace{{Volume: "/downloads"}}}}
	want := []string{
		"Directory /db is restored, as of the backup of 2027-01-05 11:55:08.",
		"Directory /films is restored, as of 2027-01-05 10:45:08, from the backup of 2027-01-05 11:55:08.",
		"Not restored: /new, which retains its present data.",
		"File /app.json is restored, as of the backup of 2027-01-05 11:55:08.",
		"The part shop of claim shop/config is restored, as of the backup of 2027-01-05 11:55:08.",
		"Not restored: shop/later, which retains its present data.",
		"Not restored: /downloads, which retains its present data.",
	}
	if diff := cmp.Diff(want, f.claimResults(done, []string{"/db", "/db/inner", "/films", "/new", "/app.json", "shop/config", "shop/later"})); diff != "" {
		t.Error(diff)
	}
	want = []string{"The data of /films is as of 2027-01-05 10:45:08, from the backup of 2027-01-05 11:55:08."}
	if diff := cmp.Diff(want, f.olderData(index, archive.Selection{Except: []string{"/other"}})); diff != "" {
		t.Error(diff)
	}
	if got, want := new(restoreFlags).origin(archive.Index{Created: at}), "as of 2027-01-05 11:55:08"; got != want {
		t.Errorf("a file: got %q, want %q", got, want)
	}
	if got := (&restoreFlags{wouldErase: true}).dryRunEnd(); !strings.Contains(got, "cannot be undone") {
		t.Errorf("a dry run with an erasure: got %q", got)
	}
}

func TestReviewOfApplication(t *testing.T) {
	part := func(name, app string) archive.Part {
		return archive.Part{Name: name, Application: app, ResticSnapshot: "abc", Volume: claimdata.HostDirectory(name)}
	}
	index := archive.Index{
		Parts:   []archive.Part{part("/uploads", "shop"), part("/old db", "shop"), part("/srv", "blog")},
		Omitted: []claimdata.Omission{{Claim: "shop/new", Reason: "its first upload had not finished"}},
	}
	for _, test := range []struct {
		name         string
		only, except string
		want         []string
		asks         bool
	}{
		{name: "a volume was dropped", only: "/uploads"},
		{name: "a directory inside a restored one", only: "/uploads,/uploads/db"},
		{name: "a directory has moved", only: "/uploads,/db", asks: true, want: []string{
			"/db is not in the backup.",
			"The backup has the application's former directory /old db, which is not restored.",
			"To copy its files into a new directory: holdfast restic restore 'abc:/holdfast/host/old db' --target DIR",
		}},
		{name: "a partial backup", only: "/uploads,shop/new", except: "/old db", want: []string{
			"shop/new is not in the backup: its first upload had not finished.",
		}},
		{name: "a directory inside another application's", only: "/uploads,/old db,/srv/shop", want: []string{
			"/srv/shop is not backed up separately. It is inside /srv, which --claim /srv restores as a whole.",
		}},
	} {
		asked := false
		f := restoreFlags{application: "shop", ask: func(context.Context, string) error {
			asked = true
			return nil
		}}
		var out strings.Builder
		cfg := restore.ClaimConfig{Instance: &instance.Instance{Root: instance.DefaultRoot}, Progress: newMeter(&out)}
		err := f.reviewApplication(t.Context(), cfg, index, archive.Selection{Only: strings.Split(test.only, ","), Except: []string{test.except}})
		if err != nil || asked != test.asks {
			t.Errorf("%s: got %v; asked: %t", test.name, err, asked)
		}
		var want string
		if len(test.want) > 0 {
			want = "Warning: this restores only a part of the data of application shop.\n  " + strings.Join(test.want, "\n  ") + "\n"
		}
		if diff := cmp.Diff(want, out.String()); diff != "" {
			t.Errorf("%s: %s", test.name, diff)
		}
	}
}

func TestListMarksPartialBackups(t *testing.T) {
	var out strings.Builder
	err := printBackupList(&out, []catalog.Entry{{Volumes: []string{"a/db"}, Missing: []string{"a/photos"}}}, cli.Table)
	if want := "1 (partial: lacks a/photos)"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("got %q, %v, want it to contain %q", out.String(), err, want)
	}
}

func TestDirectoryBehindALinkCanBeCopied(t *testing.T) {
	const dir = "/srv/link/site"
	index := archive.Index{Parts: []archive.Part{{Name: dir, ResticSnapshot: "0123456789", Volume: claimdata.HostDirectory(dir)}}}
	for cause, want := range map[error]bool{&claimdata.LinkError{Link: "/srv/link", Writable: "/srv"}: true, claimdata.ErrNoSpace: false} {
		refused := &claimdata.RefusedError{Claims: []string{dir}, Causes: []error{cause}}
		err := new(restoreFlags).withLinkHint(refused, &instance.Instance{Root: instance.DefaultRoot}, index)
		if got := strings.Contains(err.Error(), "holdfast restic restore 01234567:/holdfast/host"+dir); got != want {
			t.Errorf("got %q, want a command that copies the files: %t", err, want)
		}
	}
}
