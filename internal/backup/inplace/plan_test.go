package inplace

import (
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A tree has the content of each file by its name. Content that begins with "-> " stands for a symlink.
type tree map[string]string

const arrow = "-> "

func (files tree) write(t *testing.T, dir string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		testkit.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
		if target, isLink := strings.CutPrefix(content, arrow); isLink {
			testkit.Must(t, os.Symlink(target, path))
		} else {
			testkit.Must(t, os.WriteFile(path, []byte(content), 0o644))
		}
	}
}

func read(t *testing.T, dir string) tree {
	t.Helper()
	files := tree{}
	containsFile(dir, func(name string) bool {
		if target, err := os.Readlink(filepath.Join(dir, name)); err == nil {
			files[name] = arrow + target
			return false
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		testkit.Must(t, err)
		files[name] = string(content)
		return false
	})
	return files
}

func isManifest(name string) bool { return filepath.Ext(name) == ".yaml" }

// yamlFiles implements [Config.UsedFiles]. Like the node, it follows symlinks.
func yamlFiles(dir string) (paths []string, _ error) {
	for _, pattern := range []string{"/*.yaml", "/*/*.yaml", "/*/*/*.yaml"} {
		found, _ := filepath.Glob(dir + pattern)
		paths = append(paths, found...)
	}
	return slices.DeleteFunc(paths, func(path string) bool { return digest(path) == "" }), nil
}

// A host has a manifest directory m, and whatever its links lead to.
type host struct {
	Config
	top, aside string
}

func newHost(t *testing.T, saved, present tree) host {
	t.Helper()
	work := fspath.Real(t.TempDir())
	h := host{top: work + "/host", aside: work + "/aside"}
	h.Config = Config{Dir: h.top + "/m", Saved: work + "/saved", Links: map[string]string{}, UsedFiles: yamlFiles}
	testkit.Must(t, os.Mkdir(h.Saved, 0o700))
	for name, content := range saved {
		if target, isLink := strings.CutPrefix(content, arrow); isLink {
			name = strings.TrimSuffix(name, "@") // The suffix lets a link to a file have content too.
			h.Links[name] = target
			testkit.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(h.Saved, name)), 0o755))
		} else {
			tree{name: content}.write(t, h.Saved)
		}
	}
	present.write(t, h.top)
	return h
}

func (h host) plan(t *testing.T) Plan {
	t.Helper()
	plan, err := New(h.Config)
	testkit.Must(t, err)
	return plan
}

func TestRules(t *testing.T) {
	for name, test := range map[string]struct {
		saved, present, want tree
		volume, stored       string
		overwrite            bool
		left                 string
	}{
		"manifests return, and other files stay": {
			saved:   tree{"a/app.yaml": "old", "a/nginx.conf": "old", "a/html/index": "old"},
			present: tree{"m/a/app.yaml": "new", "m/a/nginx.conf": "new", "m/b/app.yaml": "new", "m/b/db/table": "new"},
			want:    tree{"m/a/app.yaml": "old", "m/a/nginx.conf": "new", "m/a/html/index": "old", "m/b/db/table": "new"},
			left:    "a/nginx.conf",
		},
		"an overwrite loses no name": {
			saved:     tree{"nginx.conf": "old", "html/index": "old", "db/table": "old", "db/log1": "old", ".git/HEAD": "old"},
			present:   tree{"m/nginx.conf": "new", "m/html/index": "new", "m/db/table": "new", "m/db/log2": "new", "m/.git/HEAD": "new"},
			overwrite: true,
			want:      tree{"m/nginx.conf": "old", "m/html/index": "old", "m/db/table": "new", "m/db/log2": "new", "m/.git/HEAD": "new"},
			left:      "db",
		},
		"a database next to a manifest gets no old log": {
			saved:   tree{"a/app.yaml": "old", "a/app.db": "old", "a/app.db-wal": "old", "b/app.yaml": "old", "b/app.conf": "old"},
			present: tree{"m/a/app.db": "new", "m/b/app.yaml": "new"},
			want:    tree{"m/a/app.yaml": "old", "m/a/app.db": "new", "m/b/app.yaml": "old", "m/b/app.conf": "old"},
			left:    "a/app.db a/app.db-wal",
		},
		"an overwrite puts no old database next to a newer log": {
			saved:     tree{"app.yaml": "old", "app.db": "old", "nginx.conf": "old"},
			present:   tree{"m/app.db": "new", "m/app.db-wal": "new", "m/nginx.conf": "new"},
			overwrite: true,
			want:      tree{"m/app.yaml": "old", "m/app.db": "new", "m/app.db-wal": "new", "m/nginx.conf": "old"},
			left:      "app.db",
		},
		"a missing or empty file returns next to an unrelated newer one": {
			saved:   tree{"htpasswd": "old", "key.pem": "old", "nginx.conf": "old"},
			present: tree{"m/key.pem": "", "m/nginx.conf": "new", "m/README.md": "new"},
			want:    tree{"m/htpasswd": "old", "m/key.pem": "old", "m/nginx.conf": "new", "m/README.md": "new"},
			left:    "nginx.conf",
		},
		"an ignore file decides what runs": {
			saved:   tree{".holdfastignore": "old"},
			present: tree{"m/.holdfastignore": "new"},
			want:    tree{"m/.holdfastignore": "old"},
		},
		"a file that a pod writes is not overwritten": {
			saved:     tree{"app.db": "old"},
			present:   tree{"m/app.db": "new"},
			volume:    "m/app.db",
			overwrite: true,
			want:      tree{"m/app.db": "new"},
			left:      "app.db",
		},
		"the target of a link is missing, and an earlier release has stored no link": {
			saved:   tree{"app.yaml": "old"},
			present: tree{"m/app.yaml": arrow + "../project/app.yaml"},
			want:    tree{"m/app.yaml": arrow + "../project/app.yaml", "project/app.yaml": "old"},
		},
		"a pod's volume gets only missing manifests": {
			saved:   tree{"v/app.yaml": "old", "v/gone.yaml": "old", "v/log1": "old"},
			present: tree{"m/v/app.yaml": "new", "m/v/pods.yaml": "new"},
			volume:  "m/v",
			want:    tree{"m/v/app.yaml": "new", "m/v/gone.yaml": "old", "m/v/pods.yaml": "new"},
			left:    "v/app.yaml v/log1",
		},
		"a volume of the backup is restored as a volume": {
			saved:  tree{"a/app.yaml": "old", "a/db/table": "torn"},
			stored: "m/a/db",
			want:   tree{"m/a/app.yaml": "old"},
		},
		"a link leads to a disk that has survived": {
			saved:   tree{"a/app.yaml": "old", "a/data": arrow + "../../disk"},
			present: tree{"disk/table": "new"},
			want:    tree{"m/a/app.yaml": "old", "m/a/data": arrow + "../../disk", "disk/table": "new"},
		},
		"a linked application gets what is missing": {
			saved:   tree{"a": arrow + "../project", "a/app.yaml": "old", "a/gone.yaml": "old", "b.yaml@": arrow + "../lost/b.yaml", "b.yaml": "old"},
			present: tree{"project/app.yaml": "new", "project/later.yaml": "new"},
			want: tree{
				"m/a": arrow + "../project", "project/app.yaml": "new", "project/gone.yaml": "old", "project/later.yaml": "new",
				"m/b.yaml": arrow + "../lost/b.yaml", "lost/b.yaml": "old",
			},
			left: "a/app.yaml",
		},
		"nothing is written through a link that the backup does not have": {
			saved:     tree{"a/app.yaml": "old", "b": arrow + "../project", "b/app.yaml": "old"},
			present:   tree{"m/a": arrow + "../private", "m/b": arrow + "../private", "private/key": "new"},
			overwrite: true,
			want:      tree{"m/a": arrow + "../private", "m/b": arrow + "../private", "private/key": "new"},
			left:      "a b",
		},
		"a second name for manifests is a manifest": {
			saved:   tree{"current": arrow + "v1", "current/app.yaml": "old", "v1/app.yaml": "old"},
			present: tree{"m/current": arrow + "v2", "m/v1/app.yaml": "old", "m/v2/app.yaml": "new", "m/next.yaml": arrow + "v2/app.yaml"},
			want:    tree{"m/current": arrow + "v1", "m/v1/app.yaml": "old"},
		},
		"a file and a directory do not replace each other": {
			saved:     tree{"a": "old", "b/app.yaml": "old"},
			present:   tree{"m/a/table": "new", "m/b": "new"},
			overwrite: true,
			want:      tree{"m/a/table": "new", "m/b": "new"},
			left:      "a b",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t, test.saved, test.present)
			h.Overwrite = test.overwrite
			if test.volume != "" {
				h.Volumes = []string{h.top + "/" + test.volume}
			}
			if test.stored != "" {
				h.Stored = []string{h.top + "/" + test.stored}
			}
			plan := h.plan(t)
			testkit.Must(t, Apply(plan.Edits, h.Saved, h.aside))
			if diff := cmp.Diff(read(t, h.top), test.want); diff != "" {
				t.Errorf("the host (-got +want):\n%s", diff)
			}
			if !slices.Equal(plan.Left, strings.Fields(test.left)) {
				t.Errorf("got %q as left unchanged, want %q", plan.Left, test.left)
			}
		})
	}
}

// randomTree has some of a few names, so that two trees overlap. The directories without manifests are named db.
func randomTree(random *rand.Rand, content string) tree {
	files := tree{}
	for _, dir := range []string{"", "a/", "b/", "db/", "a/db/", "a/db/wal/"} {
		names := []string{"x.1", "x.1-log", "y.conf"}
		if !strings.Contains(dir, "db") {
			names = append(names, "x.yaml", "y.yaml")
		}
		isPresent := random.IntN(4) > 0
		for _, name := range names {
			if isPresent && random.IntN(2) == 0 {
				files[dir+name] = []string{"same", content + " " + dir + name}[random.IntN(2)]
			}
		}
	}
	return files
}

func within(files tree, dir string) tree {
	inside := maps.Clone(files)
	maps.DeleteFunc(inside, func(name, _ string) bool { return !fspath.Within(name, dir) })
	return inside
}

func hasManifest(files tree, dir string) bool { return files[dir+"x.yaml"]+files[dir+"y.yaml"] != "" }

// Each restore is killed after a random edit, and then repeated.
func TestGeneratedTrees(t *testing.T) {
	for seed := range uint64(150) {
		random := rand.New(rand.NewPCG(seed, 0))
		saved, before := randomTree(random, "old"), randomTree(random, "new")
		h := newHost(t, saved, nil)
		before.write(t, h.Dir)
		h.Overwrite = random.IntN(2) == 0

		plan := h.plan(t)
		if diff := cmp.Diff(read(t, h.Dir), before); diff != "" {
			t.Fatalf("seed %d: the plan has changed files:\n%s", seed, diff)
		}
		testkit.Must(t, Apply(plan.Edits[:random.IntN(len(plan.Edits)+1)], h.Saved, h.aside))
		testkit.Must(t, Apply(plan.Edits, h.Saved, h.aside))
		after, aside := read(t, h.Dir), read(t, h.aside)

		fail := func(name, rule string) {
			t.Fatalf("seed %d: %s: %s\nbackup: %v\nbefore: %v\nafter: %v\noverwrite: %t", seed, name, rule, saved, before, after, h.Overwrite)
		}
		for _, name := range slices.Concat(slices.Collect(maps.Keys(before)), slices.Collect(maps.Keys(saved))) {
			isLeft := slices.ContainsFunc(plan.Left, func(dir string) bool { return fspath.Within(name, dir) })
			isChanged := before[name] != "" && after[name] != before[name]
			switch {
			case isManifest(name) && after[name] != saved[name]:
				fail(name, "the manifests are those of the backup")
			case isChanged && aside[name] != before[name]:
				fail(name, "what is replaced is set aside")
			case isChanged && !isManifest(name) && (!h.Overwrite || after[name] != saved[name] || saved[name] == ""):
				fail(name, "another file changes only on request, and only to the backup's version")
			case saved[name] != "" && after[name] != saved[name] && !isLeft:
				fail(name, "what is not restored is named")
			}
		}
		for _, db := range []string{"db", "a/db"} {
			if got := within(after, db); !maps.Equal(got, within(before, db)) && !maps.Equal(got, within(saved, db)) {
				fail(db, "a directory without manifests has its files, or those of the backup")
			}
		}
		for _, dir := range []string{"", "a/", "b/"} {
			if !hasManifest(saved, dir) && !hasManifest(before, dir) {
				continue // It is restored whole or not at all.
			}
			family := func(files tree) [2]string { return [2]string{files[dir+"x.1"], files[dir+"x.1-log"]} }
			if got := family(after); got != family(before) && got != family(saved) {
				fail(dir+"x.1", "a family has its files, or those of the backup")
			}
			if name := dir + "y.conf"; before[name] == "" && after[name] != saved[name] {
				fail(name, "a missing file without a family returns")
			}
		}
		if again := h.plan(t).Edits; slices.ContainsFunc(again, func(e Edit) bool { return e.Op != MakeDir }) {
			t.Fatalf("seed %d: a second restore makes the edits %v", seed, again)
		}
	}
}

func TestNewDirectoryIsAsPrivateAsTheOldOne(t *testing.T) {
	for manifest, want := range map[string]fs.FileMode{"m/data": 0o700, "m/app.yaml": 0o755} {
		h := newHost(t, tree{"app.yaml": "old"}, tree{manifest: "new"})
		testkit.Must(t, os.Chmod(h.Dir, 0o755))
		testkit.Must(t, Apply(h.plan(t).Edits, h.Saved, h.aside))
		info, err := os.Stat(h.Dir)
		testkit.Must(t, err)
		if got := info.Mode().Perm(); got != want {
			t.Errorf("with %s: got the mode %04o, want %04o", manifest, got, want)
		}
	}
}
