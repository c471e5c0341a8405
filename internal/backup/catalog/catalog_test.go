package catalog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/backup/restic"
)

func hour(n int) time.Time { return time.Date(2027, 1, 1, n, 0, 0, 0, time.UTC) }

// run returns the snapshots of a run with the ID NODE+NUMBER. Each part is NAME:UID:SNAPSHOT, and a
// snapshot that begins with "-" no longer exists. One that begins with "0" is empty. /ORIGIN may follow it.
func run(node, store string, number, at int, parts ...string) (snapshots []restic.Snapshot) {
	r := Run{Node: node, Store: store, Number: number}
	for _, text := range parts {
		fields := strings.Split(text, ":")
		id, origin, _ := strings.Cut(fields[2], "/")
		r.Parts = append(r.Parts, Part{Name: fields[0], Identity: fields[1], Snapshot: id, Origin: origin})
		tags := DataTags(node, fields[1])
		if strings.HasPrefix(id, "0") {
			tags = append(tags, EmptyTag)
		}
		if !strings.HasPrefix(id, "-") {
			snapshots = append(snapshots, restic.Snapshot{ID: id, Tags: tags})
		}
	}
	return append(snapshots, restic.Snapshot{ID: fmt.Sprint(node, number), Hostname: "edge", Time: hour(at), Tags: r.AllTags()})
}

func catalogOf(runs ...[]restic.Snapshot) *Catalog {
	var all []restic.Snapshot
	for _, r := range runs {
		all = append(all, r...)
	}
	return New(all)
}

// history returns a catalog with a run for each snapshot of one claim.
func history(snapshots ...string) *Catalog {
	var runs [][]restic.Snapshot
	for i, s := range snapshots {
		runs = append(runs, run("a", "s", i+1, i+1, "n/db:u:"+s))
	}
	return catalogOf(runs...)
}

func TestTagsRoundTrip(t *testing.T) {
	want := Run{Node: "a", Store: "s", Number: 7, Parts: []Part{{"0123456789ab", "ns/db", "uid", "f00d", 1e18}, {"ba9876543210", "/srv/a,b: 100%", "", "", 0}}}
	want.Missing = []string{"ns/photos", "/srv/c,d"}
	tags := strings.Split(strings.Join(want.AllTags(), ","), ",")
	want.Tags = tags
	if diff := cmp.Diff(want, parseRun(restic.Snapshot{Tags: tags})); diff != "" {
		t.Error(diff)
	}
}

func TestChoose(t *testing.T) {
	first, second := run("a", "s", 1, 1, "n/db:u:d1"), run("a", "s", 2, 2, "n/db:u:d2")
	db := []string{"n/db"}
	const renamed = `if m/db was formerly n/db, stop its application and run "holdfast restic dump d2:/holdfast/claims/n/db / | holdfast volume import --overwrite m/db"`
	for _, test := range []struct {
		name  string
		later []restic.Snapshot
		query Query
		want  string // the ID of the run, or a part of the error
	}{
		{"the newest", nil, Query{}, "a2"},
		{"an earlier time", nil, Query{At: hour(1).Add(time.Minute)}, "a1"},
		{"too early", nil, Query{At: hour(0)}, "use --at " + FormatTime(hour(1))},
		{"before a claim was renamed", run("a", "s", 3, 3, "m/db:v:e1"), Query{Claims: []string{"m/db"}, At: hour(2)}, "the first backup of m/db"},
		{"the remedy for that time", run("a", "s", 3, 3, "m/db:v:e1"), Query{Claims: []string{"m/db"}, At: hour(2)}, renamed},
		{"a claim that was not renamed", run("a", "s", 3, 3, "m/db:v:e1", "n/db:u:d3"), Query{Claims: []string{"m/db"}, At: hour(2)}, " ID:/holdfast/claims/OLD "},
		{"too many possible renames", nil, Query{Claims: []string{"m/a", "m/b", "m/c", "m/d"}}, " latest:/holdfast/claims/OLD "},
		{"the clock was set back", run("a", "s", 3, 0, "n/db:u:d3"), Query{}, "a3"},
		{"a blank replacement", run("b", "t", 1, 3), Query{}, "--node a --at"},
		{"its name is ambiguous too", run("b", "t", 1, 3), Query{Node: "edge", At: hour(9)}, "--node a --at"},
		{"its ID decides", run("b", "t", 1, 3), Query{Node: "a"}, "a2"},
		{"it hides no claim", run("b", "t", 1, 3), Query{Claims: db}, "a2"},
		{"nor with its own claim", run("b", "t", 1, 3, "n/db:v:e1"), Query{Claims: db}, "--node a --at"},
		{"a successor with the same claim", run("b", "s", 1, 3, "n/db:u:d3"), Query{Claims: db}, "b1"},
		{"an emptied store", run("a", "t", 3, 3), Query{}, "--node a --at"},
		{"the time before it", run("a", "t", 3, 3), Query{At: hour(2)}, "a2"},
		{"a deleted claim", run("a", "s", 3, 3), Query{Claims: db}, "a2"},
		{"a claim that was created again", run("a", "s", 3, 3, "n/db:v:e1"), Query{Claims: db}, "--node a --at"},
		{"a snapshot is gone", run("a", "s", 3, 3, "n/db:u:-d3"), Query{}, "a2"},
		{"which is not needed", run("a", "s", 3, 3, "n/db:u:-d3"), Query{Except: db}, "a3"},
		{"an unknown claim", nil, Query{Claims: []string{"n/other"}}, "has these volumes: n/db"},
		{"an application with an excluded claim", nil, Query{Claims: []string{"n/cache", "n/db"}, AnyClaim: true}, "a2"},
		{"an application without a backup", nil, Query{Claims: []string{"n/a", "n/b"}, AnyClaim: true}, "no backup has n/a or n/b;"},
		{"a path inside a directory", run("a", "s", 3, 3, "/a::h1", "/a/b::h2"), Query{Claims: []string{"/a/b/c"}}, "is inside /a/b"},
		{"a path beside a directory", run("a", "s", 3, 3, "/a::h1"), Query{Claims: []string{"/ab"}}, "no backup has /ab"},
		{"a directory that has moved", run("a", "s", 3, 3, "/a::h1"), Query{Claims: []string{"/b"}}, `if /b was formerly /a, "holdfast restic restore h1:/holdfast/host/a --target DIR"`},
		{"an unknown node", nil, Query{Node: "c"}, "only of edge (ID a)"},
	} {
		chosen, _, err := catalogOf(first, second, test.later).Choose(test.query)
		if chosen.ID != test.want && (err == nil || len(test.want) == 2 || !strings.Contains(err.Error(), test.want)) {
			t.Errorf("%s: got %q, %v, want %q", test.name, chosen.ID, err, test.want)
		}
	}
}

func TestListNamesMissingVolumes(t *testing.T) {
	partial := run("a", "s", 1, 1, "n/db:u:d1")
	partial[1].Tags = append(partial[1].Tags, lacksKey+"n/photos")
	for claims, want := range map[string]string{"": "n/photos", "n/db n/photos": "n/photos", "n/db": ""} {
		entries, err := New(partial).List(Query{Claims: strings.Fields(claims), AnyClaim: true})
		if err != nil || len(entries) != 1 || strings.Join(entries[0].Missing, " ") != want {
			t.Errorf("%q: got %+v, %v, want one entry that lacks %q", claims, entries, err, want)
		}
	}
}

func TestRemovable(t *testing.T) {
	for _, test := range []struct {
		name          string
		catalog       *Catalog
		expired, want string
	}{
		{
			"a run goes with its parts, the state first",
			catalogOf(run("a", "s", 1, 1, "n/db:u:d1"), run("a", "s", 2, 2, "n/db:u:d2")), "d1 a1", "a1 d1",
		},
		{
			"a retained run protects its parts from a snapshot that no run names",
			catalogOf(run("a", "s", 1, 1, "n/db:u:d1"), []restic.Snapshot{{ID: "d2"}}), "d1", "",
		},
		{
			"the newest run survives a clock that is behind",
			catalogOf(run("a", "s", 1, 5, "n/db:u:d1"), run("a", "s", 2, 0, "n/db:u:d2")), "a2 d2", "",
		},
		{
			"a deleted claim retains its last run, but not that run's other parts",
			catalogOf(run("a", "s", 1, 1, "n/db:u:d1", "n/old:v:o1"), run("a", "s", 2, 2, "n/db:u:d2", "n/old:v:o1"), run("a", "s", 3, 3, "n/db:u:d3")),
			"a1 a2 d1 d2", "a1 d1 d2",
		},
		{
			"a new directory does not displace the last backup of the lost one",
			history("d1/x", "d2/x", "d3/y", "d4/y"), "a1 a2 a3 d1 d2 d3", "a1 a3 d1 d3",
		},
		{
			"nor once the runs between them are gone",
			history("d1/x", "d2/y"), "a1 d1", "",
		},
		{
			"nor does a directory that was emptied and filled again",
			history("d1/x", "d2/x", "03/x", "d4/x"), "a1 a2 a3 d1 d2", "a1 d1",
		},
		{
			"an empty directory is not worth retaining",
			history("01/x", "02/y"), "a1 01", "a1 01",
		},
		{
			"routine replacements are bounded",
			history("d1/v", "d2/w", "d3/x", "d4/y", "d5/z"), "a1 a2 a3 a4 d1 d2 d3 d4", "a1 d1",
		},
	} {
		if got := strings.Join(test.catalog.Removable("a", strings.Fields(test.expired), 1), " "); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestParseTime(t *testing.T) {
	for text, want := range map[string]time.Time{
		"2027-01-05":           time.Date(2027, 1, 5, 23, 59, 59, 0, time.Local),
		"2027-01-05 14:30":     time.Date(2027, 1, 5, 14, 30, 59, 0, time.Local),
		"2027-01-05 14:30:07":  time.Date(2027, 1, 5, 14, 30, 7, 0, time.Local),
		FormatTime(hour(3)):    hour(3),
		"last Tuesday, please": {},
	} {
		if got, err := ParseTime(text); !got.Equal(want) || (err != nil) != want.IsZero() {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
}

func TestRenamedSnapshots(t *testing.T) {
	for _, test := range []struct {
		name           string
		taken          int64
		original, node string
		want           string
	}{
		{"a copy of a run of 0.4.0", 0, "old", "a", "new"},
		{"a copy that was repaired", hour(1).UnixNano(), "copy", "a", "new"},
		{"another backup", hour(2).UnixNano(), "other", "a", "old"},
		{"another node", hour(1).UnixNano(), "other", "b", "old"},
	} {
		r := Run{Node: "a", Parts: []Part{{Snapshot: "old", Name: "n/db", Taken: test.taken}}}
		c := New([]restic.Snapshot{
			{ID: "state", Tags: r.AllTags()},
			{ID: "new", Original: test.original, Time: hour(1), Tags: DataTags(test.node, "")},
		})
		if got := c.Runs("a")[0].Parts[0].Snapshot; got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
		if retained := len(c.Removable("a", []string{"new"}, 1)) == 0; retained != (test.want == "new") {
			t.Errorf("%s: retained: %t", test.name, retained)
		}
	}
}
