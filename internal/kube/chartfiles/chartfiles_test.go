package chartfiles

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A tree maps the names of a chart's files to their content.
type tree map[string]string

func (c tree) files() (files []File) {
	for _, name := range slices.Sorted(maps.Keys(c)) {
		files = append(files, File{name, []byte(c[name])})
	}
	return files
}

func (c tree) with(name, content string) tree {
	c = maps.Clone(c)
	c[name] = content
	return c
}

func (c tree) packed(t *testing.T) string {
	t.Helper()
	archive, err := Pack(c.files())
	testkit.Must(t, err)
	return string(archive)
}

// Another archive upgrades the release, so each version of Holdfast must compute the same one.
func TestArchiveIsStable(t *testing.T) {
	want := []File{{"Chart.yaml", []byte("name: app\n")}, {strings.Repeat("name", 70), []byte(strings.Repeat("text", 50_000))}}
	archive, err := Pack(want)
	testkit.Must(t, err)
	u := unpacker{left: maxUnpacked}
	if got, err := u.unpack(archive); err != nil || !cmp.Equal(got, want) {
		t.Errorf("got %d files and %v, want the packed files", len(got), err)
	}
	if got, want := fmt.Sprintf("%.8x", sha256.Sum256(archive)), "13a214518265236a"; got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func TestResolve(t *testing.T) {
	const (
		onBase   = "{name: base, version: 1.x, repository: file://../base}"
		onCommon = "dependencies: [{name: common, repository: file://../common}]\n"
		onRemote = "dependencies: [{name: db, repository: https://charts.example}]\n"
		copied   = "charts/base-1.0.0.tgz"
		added    = "charts/base-1.0.0/Chart.yaml charts/base-1.0.0/templates/a.yaml"
	)
	app := tree{ChartFile: "dependencies: [" + onBase + "]\n"}
	base := tree{ChartFile: "# shared\nname: base\nversion: 1.0.0\n", "templates/a.yaml": "a"}
	common := tree{ChartFile: "name: common\nversion: 2.0.0\n"}
	packaged := base.with(ChartFile, "apiVersion: v1\nversion: 1.0.0\nname: base\n").with("Chart.lock", "digest: a")
	vendored := app.with(copied, packaged.packed(t))
	dir := func(c tree) *Directory {
		return &Directory{Name: "base", Files: c.files(), Local: map[string]*Directory{"file://../common": {Name: "common", Files: common.files()}}}
	}
	missing := &Directory{Unusable: errors.New("base: it is missing")}
	newer := dir(base.with(ChartFile, "name: base\nversion: 2.0.0\n"))
	incomplete := dir(base.with(requirementsFile, onRemote))
	nested := base.with(ChartFile, base[ChartFile]+onCommon)

	for name, test := range map[string]struct {
		app  tree
		base *Directory
		want string // the files in charts/, or the error
	}{
		"a directory":       {app, dir(base), added},
		"two aliases":       {tree{ChartFile: "dependencies: [" + onBase + ", " + onBase + "]"}, dir(base), added},
		"requirements.yaml": {tree{ChartFile: "", requirementsFile: app[ChartFile]}, dir(base), added},
		"two levels":        {app, dir(nested), added + " charts/base-1.0.0/charts/common-2.0.0/Chart.yaml"},
		"a subdirectory":    {app.with("charts/b/Chart.yaml", "name: base"), dir(base), "charts/b/Chart.yaml"},
		"another archive":   {app.with("charts/common.tgz", common.packed(t)), dir(base), "charts/common.tgz " + added},

		"an equal copy":               {vendored, dir(base), copied},
		"an equal copy of two levels": {app.with(copied, nested.with("charts/common/Chart.yaml", common[ChartFile]).packed(t)), dir(nested), copied},
		"an edited template":          {vendored, dir(base.with("templates/a.yaml", "b")), added},
		"an edited appVersion":        {vendored, dir(base.with(ChartFile, base[ChartFile]+"appVersion: b")), added},
		"a newer version in the range": {
			vendored, dir(tree{ChartFile: "name: base\nversion: 1.1.0"}), "charts/base-1.1.0/Chart.yaml",
		},
		"a copy that another dependency needs": {
			vendored.with(ChartFile, "dependencies: [{name: base, version: 1.0.0, alias: old}, {name: base, version: 2.x, repository: file://../base}]"),
			newer, copied + " charts/base-2.0.0/Chart.yaml charts/base-2.0.0/templates/a.yaml",
		},

		"a copy of a missing directory":     {vendored, missing, copied},
		"a copy of another version":         {vendored, newer, copied},
		"a copy of an incomplete directory": {vendored, incomplete, copied},
		"a missing directory":               {app, missing, "dependency base: base: it is missing"},
		"another version":                   {app, newer, "dependency base: base has the chart base 2.0.0, not base 1.x"},
		"another name":                      {app, dir(common), "dependency base: base has the chart common 2.0.0, not base 1.x"},
		"an incomplete directory":           {app, incomplete, "dependency base: base: the chart's charts/ does not have its dependencies: db"},

		"a typo does not return to the copy": {
			vendored, dir(base.with(ChartFile, "name: base\nverson: 1.0.0")), "dependency base: base: its Chart.yaml needs a name, and a version such as 1.0.0",
		},
		"a damaged copy": {app.with(copied, "text"), dir(base), copied + ": not a gzip archive"},
	} {
		t.Run(name, func(t *testing.T) {
			top := Directory{Files: test.app.files(), Local: map[string]*Directory{"file://../base": test.base}}
			files, err := top.Resolve()
			var got []string
			for _, f := range files {
				if strings.HasPrefix(f.Name, chartsDir) {
					got = append(got, f.Name)
				}
			}
			if err != nil {
				got = []string{err.Error()}
			}
			if got := strings.Join(got, " "); got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
		})
	}
}

func TestNestedArchivesShareOneLimit(t *testing.T) {
	inner := tree{"large": strings.Repeat("a", 10_000)}.packed(t)
	u := unpacker{left: 15_000}
	if _, _, err := u.split(tree{"charts/a.tgz": tree{"charts/b.tgz": inner}.packed(t)}.files()); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v, want %v", err, ErrTooLarge)
	}
}

func TestContains(t *testing.T) {
	for name, test := range map[string]struct {
		chart tree
		want  bool
	}{
		"a template": {tree{"templates/a.yaml": "word"}, true},
		"a subchart": {tree{"charts/a.tgz": tree{"templates/a.yaml": "word"}.packed(t)}, true},
		"a README":   {tree{"charts/a.tgz": tree{"README.md": "word"}.packed(t)}, false},
	} {
		if got := Contains([]byte(test.chart.packed(t)), regexp.MustCompile("word")); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}

func TestCountValues(t *testing.T) {
	for text, want := range map[string]int{
		"# a, b\n\na: 1\nb:\n  - c\n":               3,
		`{"a": [1, 2], "b": "c, \", d", e: 'f, g'}`: 4,
		"a: |\n  b, c\n\n  d\ne: 1":                 2,
		"a: >- # text\r\n  b\r\nc: 1\r\n":           2,
		"- a: |\n    b\n  c: 1\n  d: 2":             3,
		"- |\n  a\n  b\n- c":                        2,
		"a: b|\nc:\n  d: 1":                         3,
	} {
		if got := countValues([]byte(text)); got != want {
			t.Errorf("%q: got %d, want %d", text, got, want)
		}
	}
}

func FuzzResolve(f *testing.F) {
	f.Add("dependencies: [{name: base, repository: file://../base}]", "name: base\nversion: 1.0.0", []byte("archive"))
	f.Fuzz(func(t *testing.T, app, base string, archive []byte) {
		top := Directory{
			Files: []File{{ChartFile, []byte(app)}, {"charts/a.tgz", archive}},
			Local: map[string]*Directory{"file://../base": {Files: tree{ChartFile: base}.files()}},
		}
		files, _ := top.Resolve()
		for _, f := range files {
			if f.Name != ChartFile && !strings.HasPrefix(f.Name, chartsDir) {
				t.Errorf("got the file %s, which is outside charts/", f.Name)
			}
		}
	})
}
