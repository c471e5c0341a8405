package manifestdir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// running is a running Dir and the sets that it publishes.
type running struct {
	t    *testing.T
	dir  string
	sets chan Set
	stop func()
	last Set
}

// start watches dir with a period that never elapses, so only events and the replacement check
// trigger scans.
func start(t *testing.T, dir string, change ...func(*Config)) *running {
	t.Helper()
	r := &running{t: t, dir: dir, sets: make(chan Set)}
	cfg := Config{
		Dir: dir, Recursive: true, Period: time.Hour, Settle: 50 * time.Millisecond, Parser: parser,
		Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Publish: func(ctx context.Context, s Set) {
			select {
			case r.sets <- s:
			case <-ctx.Done():
			}
		},
	}
	for _, c := range change {
		c(&cfg)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	d := New(cfg)
	go func() { done <- d.Run(ctx) }()
	r.stop = func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
		r.stop = func() {}
	}
	t.Cleanup(func() { r.stop() })
	return r
}

// want waits until the published set matches, in the format of show.
func (r *running) want(want string) {
	r.t.Helper()
	limit := time.After(2 * time.Minute)
	for {
		got := show(state{set: r.last})
		if got == want && r.last.Known {
			return
		}
		select {
		case r.last = <-r.sets:
		case <-limit:
			r.t.Fatalf("got  %s\nwant %s\n%v", got, want, r.last.Problems)
		}
	}
}

func configMap(name, value string) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {v: %q}\n", name, value)
}

func TestEdits(t *testing.T) {
	dir := t.TempDir()
	r := start(t, dir)
	r.want("")
	a := filepath.Join(dir, "a.yaml")
	testkit.WriteFile(t, a, configMap("x", "1"))
	r.want("x=1@a.yaml")
	testkit.WriteFile(t, a, configMap("x", "2"))
	r.want("x=2@a.yaml")
	testkit.WriteFile(t, a, "\tnonsense: [")
	r.want("x=2@a.yaml* !a.yaml")
	testkit.WriteFile(t, a, "")
	r.want("x=2@a.yaml* !a.yaml")
	testkit.WriteFile(t, filepath.Join(dir, "new"), configMap("x", "3"))
	testkit.Must(t, os.Rename(filepath.Join(dir, "new"), a))
	r.want("x=3@a.yaml")
	testkit.WriteFile(t, filepath.Join(dir, "sub", "deep", "b.json"), `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"w"},"data":{"v":"1"}}`)
	r.want("w=1@sub/deep/b.json x=3@a.yaml")
	testkit.Must(t, os.Rename(a, filepath.Join(dir, "sub", "c.yaml")))
	r.want("w=1@sub/deep/b.json x=3@sub/c.yaml")
	testkit.Must(t, os.RemoveAll(filepath.Join(dir, "sub")))
	r.want("")
}

func TestOtherFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a.yaml.bak", "a.yaml~", ".a.yaml", "a.txt", "#a.yaml#", ".sub/a.yaml"} {
		testkit.WriteFile(t, filepath.Join(dir, name), configMap("x", "wrong"))
	}
	testkit.Must(t, syscall.Mkfifo(filepath.Join(dir, "pipe.yaml"), 0o600))
	testkit.Must(t, os.Symlink("nowhere.yaml", filepath.Join(dir, "link.yaml")))
	testkit.Must(t, os.Symlink(".", filepath.Join(dir, "loop")))
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
	r := start(t, dir)
	r.want("x=1@a.yaml !link.yaml !pipe.yaml")
	if want := []string{"#a.yaml#", "a.txt", "a.yaml.bak", "a.yaml~"}; !slices.Equal(r.last.Ignored, want) {
		t.Errorf("ignored: got %v, want %v", r.last.Ignored, want)
	}
}

func TestNotRecursive(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "sub", "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("b", "1"))
	r := start(t, dir, func(c *Config) { c.Recursive = false })
	r.want("b=1@b.yaml")
	if want := []string{"sub/"}; !slices.Equal(r.last.Ignored, want) {
		t.Errorf("ignored: got %v, want %v", r.last.Ignored, want)
	}
}

// A replaced, symlinked or missing directory is detected without the periodic scan.
func TestDirectoryReplaced(t *testing.T) {
	top := t.TempDir()
	dir := filepath.Join(top, "manifests")
	r := start(t, dir)
	r.last = <-r.sets
	if r.last.Known || len(r.last.Problems) != 1 {
		t.Fatalf("a directory that is not there: known %v, problems %v", r.last.Known, r.last.Problems)
	}
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
	r.want("x=1@a.yaml")

	testkit.Must(t, os.Rename(dir, filepath.Join(top, "old")))
	r.want("x=1@a.yaml* !manifests")
	testkit.WriteFile(t, filepath.Join(top, "new", "a.yaml"), configMap("x", "2"))
	testkit.Must(t, os.Rename(filepath.Join(top, "new"), dir))
	r.want("x=2@a.yaml")
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "3"))
	r.want("x=3@a.yaml")

	// The directory becomes a symlink, which is then retargeted.
	testkit.WriteFile(t, filepath.Join(top, "v1", "a.yaml"), configMap("x", "4"))
	testkit.WriteFile(t, filepath.Join(top, "v2", "a.yaml"), configMap("x", "5"))
	testkit.Must(t, os.RemoveAll(dir))
	testkit.Must(t, os.Symlink("v1", dir))
	r.want("x=4@a.yaml")
	testkit.Must(t, os.Symlink("v2", dir+".tmp"))
	testkit.Must(t, os.Rename(dir+".tmp", dir))
	r.want("x=5@a.yaml")
	testkit.WriteFile(t, filepath.Join(top, "v2", "a.yaml"), configMap("x", "6"))
	r.want("x=6@a.yaml")
}

// A ConfigMap volume is updated by swapping `..data`.
func TestDataSwap(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "..1", "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "..2", "a.yaml"), configMap("x", "2"))
	testkit.Must(t, os.Symlink("..1", filepath.Join(dir, "..data")))
	testkit.Must(t, os.Symlink("..data/a.yaml", filepath.Join(dir, "a.yaml")))
	r := start(t, dir)
	r.want("x=1@a.yaml")
	testkit.Must(t, os.Symlink("..2", filepath.Join(dir, "..tmp")))
	testkit.Must(t, os.Rename(filepath.Join(dir, "..tmp"), filepath.Join(dir, "..data")))
	r.want("x=2@a.yaml")
	testkit.Must(t, os.RemoveAll(filepath.Join(dir, "..2")))
	r.want("x=2@a.yaml* !a.yaml")
}

func TestLinkToFileElsewhere(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	testkit.WriteFile(t, filepath.Join(other, "a.yaml"), configMap("x", "1"))
	testkit.Must(t, os.Symlink(filepath.Join(other, "a.yaml"), filepath.Join(dir, "b.yaml")))
	r := start(t, dir)
	r.want("x=1@b.yaml")
	testkit.WriteFile(t, filepath.Join(other, "a.yaml"), configMap("x", "2"))
	r.want("x=2@b.yaml")
	testkit.WriteFile(t, filepath.Join(other, "tmp"), configMap("x", "3"))
	testkit.Must(t, os.Rename(filepath.Join(other, "tmp"), filepath.Join(other, "a.yaml")))
	r.want("x=3@b.yaml")
}

// Each link in a chain of symlinks, including one to a directory, may change.
func TestLinkChain(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	testkit.WriteFile(t, filepath.Join(other, "v1", "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(other, "v2", "a.yaml"), configMap("x", "2"))
	testkit.WriteFile(t, filepath.Join(other, "v3", "b.yaml"), configMap("x", "3"))
	link := func(target, name string) {
		t.Helper()
		testkit.Must(t, os.Symlink(target, name+".new"))
		testkit.Must(t, os.Rename(name+".new", name))
	}
	link("v1", filepath.Join(other, "current"))
	link("current/a.yaml", filepath.Join(other, "second.yaml"))
	link(filepath.Join(other, "second.yaml"), filepath.Join(dir, "a.yaml"))
	link(filepath.Join(other, "current"), filepath.Join(dir, "nested"))
	r := start(t, dir)
	r.want("x=1@a.yaml !nested/a.yaml:duplicate")
	link("v2", filepath.Join(other, "current"))
	r.want("x=2@a.yaml !nested/a.yaml:duplicate")
	link("v3/b.yaml", filepath.Join(other, "second.yaml"))
	r.want("x=3@a.yaml !nested/a.yaml:duplicate")
	link("v3", filepath.Join(other, "current"))
	r.want("x=3@a.yaml !nested/b.yaml:duplicate")
	testkit.Must(t, os.Remove(filepath.Join(dir, "a.yaml")))
	r.want("x=3@nested/b.yaml")
	// The directory symlink is retargeted, and the new target is replaced.
	link(filepath.Join(other, "v1"), filepath.Join(dir, "nested"))
	r.want("x=1@nested/a.yaml")
	testkit.Must(t, os.Rename(filepath.Join(other, "v1"), filepath.Join(other, "v0")))
	testkit.Must(t, os.Rename(filepath.Join(other, "v2"), filepath.Join(other, "v1")))
	r.want("x=2@nested/a.yaml")
}

// TestRemovedWhileDown checks that the first set after a restart omits documents deleted in the
// meantime.
func TestRemovedWhileDown(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "manifests.json")
	withState := func(c *Config) { c.StateFile = file }
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("a", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("b", "1"))
	r := start(t, dir, withState)
	r.want("a=1@a.yaml b=1@b.yaml")
	r.stop()
	testkit.Must(t, os.Remove(filepath.Join(dir, "b.yaml")))
	r = start(t, dir, withState)
	if got, want := show(state{set: <-r.sets}), "a=1@a.yaml"; got != want {
		t.Errorf("the first set is %q, want %q", got, want)
	}
}

func TestRestart(t *testing.T) {
	dir, stateDir := t.TempDir(), t.TempDir()
	file := filepath.Join(stateDir, "manifests.json")
	withState := func(c *Config) { c.StateFile = file }
	a := filepath.Join(dir, "a.yaml")
	testkit.WriteFile(t, a, configMap("x", "<1>")+"---\n"+configMap("z", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("b", "1"))
	r := start(t, dir, withState)
	r.want("b=1@b.yaml x=<1>@a.yaml z=1@a.yaml")
	r.stop()
	info, err := os.Stat(file)
	testkit.Must(t, err)
	if got, want := info.Mode(), os.FileMode(0o600); got != want {
		t.Errorf("mode of the state file: got %v, want %v", got, want)
	}

	// One file is broken and one deleted while the agent is stopped.
	testkit.WriteFile(t, a, "\t[")
	testkit.Must(t, os.Remove(filepath.Join(dir, "b.yaml")))
	r = start(t, dir, withState)
	r.want("x=<1>@a.yaml* z=1@a.yaml* !a.yaml")
	r.stop()

	// The directory is missing at startup.
	testkit.Must(t, os.Rename(dir, dir+"-away"))
	r = start(t, dir, withState)
	r.want("x=<1>@a.yaml* z=1@a.yaml* !" + filepath.Base(dir))
	testkit.Must(t, os.Rename(dir+"-away", dir))
	r.want("x=<1>@a.yaml* z=1@a.yaml* !a.yaml")
	r.stop()

	// The files are fixed, and the state file is corrupt.
	testkit.WriteFile(t, a, configMap("x", "2"))
	for _, text := range []string{`{"version":0}`, "{", ""} {
		testkit.WriteFile(t, file, text)
		r = start(t, dir, withState)
		r.want("x=2@a.yaml")
		r.stop()
		var s stateFile
		data, err := os.ReadFile(file)
		testkit.Must(t, err)
		testkit.Must(t, json.Unmarshal(data, &s))
		if s.Version != stateVersion || len(s.Documents) != 1 {
			t.Errorf("saved version %d with %d documents, want %d with 1", s.Version, len(s.Documents), stateVersion)
		}
	}
}

func TestNewerStateFileIsLeftAlone(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "manifests.json")
	const newer = `{"version":99,"documents":"of another shape"}`
	testkit.WriteFile(t, file, newer)
	d := New(Config{
		Dir: dir, StateFile: file, Parser: manifest.New(), Log: slog.New(slog.DiscardHandler),
		Publish: func(context.Context, Set) { t.Error("a set was published") },
	})
	if err := d.Run(t.Context()); !errors.Is(err, statefile.ErrNewer) || !strings.Contains(err.Error(), file) {
		t.Errorf("Run: %v, want statefile.ErrNewer that names the file", err)
	}
	if data, err := os.ReadFile(file); err != nil || string(data) != newer {
		t.Errorf("the file now holds %q, %v", data, err)
	}
}

func TestUnreadable(t *testing.T) {
	if os.Geteuid() == 0 {
		// Root can read any file, so put a directory in its place.
		dir := t.TempDir()
		a := filepath.Join(dir, "a.yaml")
		testkit.WriteFile(t, a, configMap("x", "1"))
		r := start(t, dir)
		r.want("x=1@a.yaml")
		testkit.Must(t, os.Remove(a))
		testkit.Must(t, syscall.Mkfifo(a, 0o600))
		r.want("x=1@a.yaml* !a.yaml")
		return
	}
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "sub", "a.yaml"), configMap("x", "1"))
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("b", "1"))
	r := start(t, dir)
	r.want("b=1@b.yaml x=1@sub/a.yaml")
	testkit.Must(t, os.Chmod(filepath.Join(dir, "b.yaml"), 0))
	testkit.Must(t, os.Chmod(filepath.Join(dir, "sub"), 0))
	r.want("b=1@b.yaml* x=1@sub/a.yaml* !b.yaml !sub")
	testkit.Must(t, os.Chmod(filepath.Join(dir, "sub"), 0o755)) // so that it can be removed
}

// An unreadable subdirectory retains its documents.
func TestUnreadableSubdirectory(t *testing.T) {
	s, _ := fold(state{}, read(t, map[string]string{"sub/a": "x=1", "subway": "w=1"}), time.Unix(0, 0), time.Second)
	lost := read(t, nil)
	lost.lost = []lostDir{{dir: "sub"}}
	for range 2 {
		s, _ = fold(s, lost, time.Unix(100, 0), time.Second)
		s, _ = fold(s, lost, time.Unix(200, 0), time.Second)
	}
	if got, want := show(s), "x=1@sub/a*"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestOptionalDirectory checks that a missing staticPodPath, common on worker nodes, yields a known
// set: cleanup and resizes wait for one. Renaming the directory removes its documents, and losing
// access to it does not.
func TestOptionalDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "manifests")
	r := start(t, dir, func(c *Config) { c.Optional = true })
	r.want("")
	testkit.Must(t, os.Mkdir(dir, 0o755))
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
	r.want("x=1@a.yaml")
	testkit.Must(t, os.Rename(dir, dir+".away"))
	r.want("")
	testkit.Must(t, os.Rename(dir+".away", dir))
	r.want("x=1@a.yaml")

	testkit.Must(t, os.Rename(filepath.Dir(dir), filepath.Dir(dir)+".away"))
	r.want("x=1@a.yaml* !manifests")
	testkit.Must(t, os.Rename(filepath.Dir(dir)+".away", filepath.Dir(dir)))
	r.want("x=1@a.yaml")
}

func TestOptionalDirectoryAfterRestart(t *testing.T) {
	for name, test := range map[string]struct {
		replace func(dir string) error // fills the place of the renamed directory
		want    string
	}{
		"nothing":                          {func(string) error { return nil }, ""},
		"a symlink to a renamed directory": {func(dir string) error { return os.Symlink("missing", dir) }, ""},
		"a symlink into a missing parent":  {func(dir string) error { return os.Symlink("missing/manifests", dir) }, "x=1@a.yaml* !manifests"},
		"a symlink loop":                   {func(dir string) error { return os.Symlink(dir, dir) }, "x=1@a.yaml* !manifests"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "manifests")
			configure := func(c *Config) { c.Optional, c.StateFile = true, dir+".json" }
			testkit.Must(t, os.Mkdir(dir, 0o755))
			testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1"))
			r := start(t, dir, configure)
			r.want("x=1@a.yaml")
			r.stop()
			testkit.Must(t, os.Rename(dir, dir+".away"))
			testkit.Must(t, test.replace(dir))
			start(t, dir, configure).want(test.want)
		})
	}
}

func TestIsGoneFromParent(t *testing.T) {
	root := t.TempDir()
	testkit.Must(t, os.MkdirAll(filepath.Join(root, "disk", "etc"), 0o755))
	for link, target := range map[string]string{
		"first": "second", "second": filepath.Join(root, "third") + "/", "third": "renamed",
		"etc": "disk/etc", "disk/etc/up": "../etc", "disk/etc/up-renamed": "../first",
		"far": "unmounted", "unmounted": "mount/manifests",
		"loop": "loop",
	} {
		testkit.Must(t, os.Symlink(target, filepath.Join(root, link)))
	}
	for path, want := range map[string]bool{
		"renamed": true, "third": true, "first": true, "first/": true, "etc/renamed": true, "etc/up-renamed": true,
		"disk": false, "etc": false, "etc/up": false, "loop": false,
		"mount/manifests": false, "far": false, "first/manifests": false,
	} {
		if got := isGoneFromParent(root + "/" + path); got != want {
			t.Errorf("%s: got %t, want %t", path, got, want)
		}
	}
}

func TestSingleFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "etc")
	path := filepath.Join(dir, "pod")
	testkit.Must(t, os.Mkdir(dir, 0o755))
	testkit.WriteFile(t, filepath.Join(dir, "other.yaml"), configMap("y", "1"))
	r := start(t, path, func(c *Config) { c.Optional, c.AllowFile = true, true })
	r.want("")
	testkit.WriteFile(t, path, configMap("x", "1"))
	r.want("x=1@pod")
	testkit.WriteFile(t, path, "\t[\n")
	r.want("x=1@pod* !pod")
	testkit.WriteFile(t, path, configMap("x", "2"))
	r.want("x=2@pod")
	testkit.Must(t, os.Rename(dir, dir+".away"))
	r.want("x=2@pod* !pod")
	testkit.Must(t, os.Rename(dir+".away", dir))
	r.want("x=2@pod")
	testkit.Must(t, os.Remove(path))
	r.want("")
}

func TestMetrics(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, filepath.Join(dir, "a.yaml"), configMap("x", "1")+"---\n\t[\n")
	testkit.WriteFile(t, filepath.Join(dir, "b.yaml"), configMap("x", "1"))
	reg := prometheus.NewRegistry()
	r := start(t, dir, func(c *Config) { c.Metrics = reg })
	r.want("x=1@a.yaml !a.yaml !b.yaml:duplicate")
	r.stop()
	want := `# HELP holdfast_manifest_documents Number of active documents in the manifest directory.
# TYPE holdfast_manifest_documents gauge
holdfast_manifest_documents 1
# HELP holdfast_manifest_errors Number of problems in the manifest directory, by file and reason.
# TYPE holdfast_manifest_errors gauge
holdfast_manifest_errors{file="a.yaml",reason="Syntax"} 1
holdfast_manifest_errors{file="b.yaml",reason="Duplicate"} 1
`
	if err := testutil.GatherAndCompare(reg, strings.NewReader(want), "holdfast_manifest_documents", "holdfast_manifest_errors"); err != nil {
		t.Error(err)
	}
}

// FuzzLoad checks that only a state file from a newer release fails startup, and that loaded
// documents round-trip.
func FuzzLoad(f *testing.F) {
	doc := `{"file":"a.yaml","line":3,"written":{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"c","namespace":"default"}}}`
	f.Add([]byte(`{"version":1,"documents":[` + doc + `]}`))
	f.Add([]byte(`{"version":1,"documents":[` + doc + `,{"written":null},{"file":"b","written":{"kind":"Pod"}}]}`))
	f.Add([]byte(`{"version":1,"documents":[` + doc + `,` + doc))
	f.Add([]byte(`{"version":2}`))
	f.Add([]byte(`{"version":1,"documents":[{"file":"../x","line":-1,"written":[]}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		file := filepath.Join(t.TempDir(), "state.json")
		testkit.Must(t, os.WriteFile(file, data, 0o600))
		d := New(Config{Dir: t.TempDir(), StateFile: file, Parser: parser, Log: slog.New(slog.DiscardHandler)})
		if err := d.restore(); err != nil {
			if !errors.Is(err, statefile.ErrNewer) {
				t.Fatalf("restore: %v", err)
			}
			return
		}
		first := d.state.set.Documents
		d.saved = nil
		d.save()
		if !d.state.set.Known {
			return
		}
		docs, _, err := load(file, parser)
		if err != nil {
			t.Fatalf("load what was saved: %v", err)
		}
		again := state{active: map[manifest.Key]entry{}}
		for _, doc := range docs {
			again.active[doc.Key] = entry{document: doc}
		}
		if got := again.makeSet(nil).Documents; !slices.EqualFunc(got, first, manifest.Document.Equal) {
			t.Errorf("saved %v, read before %v", got, first)
		}
	})
}
