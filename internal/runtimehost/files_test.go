package runtimehost

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var update = flag.Bool("update", false, "rewrite the golden files")

func sampleConfig() Config {
	return Config{
		RootDir:      "/var/lib/holdfast",
		RunDir:       "/run/holdfast/0a1b2c",
		InstanceID:   "0a1b2c",
		RuntimeDir:   `/opt/hold "fast"/runtime`,
		Bridge:       "hf-0a1b2c",
		Subnet:       netip.MustParsePrefix("10.77.3.0/24"),
		CgroupParent: "/holdfast-0a1b2c",
	}
}

func golden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(got), string(want)); diff != "" {
		t.Errorf("%s (-got +want); -update rewrites it:\n%s", path, diff)
	}
}

func TestRender(t *testing.T) {
	for name, restrict := range map[string]bool{"config.toml": false, "config-restricted.toml": true} {
		got, err := sampleConfig().render(restrict)
		if err != nil {
			t.Fatal(err)
		}
		golden(t, name, got)
	}
	cfg := sampleConfig()
	cfg.Handlers = []Handler{
		{Name: "crun", Binary: "/usr/bin/crun"},
		{Name: "gvisor", Shim: "/usr/local/bin/containerd-shim-runsc-v1", ShimConfig: "/etc/containerd/runsc.toml"},
		{Name: "kata", Shim: "/opt/kata/bin/containerd-shim-kata-v2"},
	}
	got, err := cfg.render(false)
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "config-handlers.toml", got)
}

func TestConflist(t *testing.T) {
	got, err := sampleConfig().conflist(1400)
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "10-holdfast.conflist", got)
}

func TestValidate(t *testing.T) {
	if err := sampleConfig().validate(); err != nil {
		t.Error(err)
	}
	for name, change := range map[string]func(*Config){
		"no root":                func(c *Config) { c.RootDir = "" },
		"the root":               func(c *Config) { c.RootDir = "/" },
		"top-level directory":    func(c *Config) { c.RunDir = "/run" },
		"relative":               func(c *Config) { c.RunDir = "run/holdfast/x" },
		"not clean":              func(c *Config) { c.RootDir = "/var/lib/../../etc/x" },
		"run directory too long": func(c *Config) { c.RunDir = "/run/" + strings.Repeat("x", 40) },
		"no cgroup":              func(c *Config) { c.CgroupParent = "" },
		"the root cgroup":        func(c *Config) { c.CgroupParent = "/" },
		"cgroup outside":         func(c *Config) { c.CgroupParent = "/../x" },
		"cgroup pattern":         func(c *Config) { c.CgroupParent = "/*" },
	} {
		c := sampleConfig()
		change(&c)
		if c.validate() == nil {
			t.Errorf("%s: %+v was accepted", name, c)
		}
	}
}

func TestWrite(t *testing.T) {
	c := sampleConfig()
	c.RootDir, c.RunDir, c.RuntimeDir = filepath.Join(t.TempDir(), "root"), filepath.Join(t.TempDir(), "run"), t.TempDir()
	binary := c.binary("containerd")
	write := func() string {
		t.Helper()
		hash, err := c.write()
		if err != nil {
			t.Fatal(err)
		}
		return hash
	}
	if err := os.WriteFile(binary, []byte("one"), 0o755); err != nil {
		t.Fatal(err)
	}
	first := write()
	if again := write(); again != first {
		t.Errorf("nothing changed, and the hash did: %s, %s", first, again)
	}
	if err := os.WriteFile(binary+".new", []byte("two"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(binary+".new", binary); err != nil {
		t.Fatal(err)
	}
	second := write()
	if second == first {
		t.Error("another binary has the same hash")
	}
	if err := os.WriteFile(c.configFile(), []byte("edited"), 0o644); err != nil {
		t.Fatal(err)
	}
	if again := write(); again != second {
		t.Error("a user's edit changed the hash of the desired configuration")
	}
	data, err := os.ReadFile(c.configFile())
	if err != nil || !strings.Contains(string(data), "version = 4") {
		t.Errorf("the configuration was not written again: %q, %v", data, err)
	}
}

// A pod with its own user namespace reaches its root filesystem through the run directory.
func TestWriteKeepsRunDirSearchable(t *testing.T) {
	c := sampleConfig()
	c.RootDir, c.RuntimeDir = t.TempDir(), t.TempDir()
	testkit.Must(t, os.WriteFile(c.binary("containerd"), nil, 0o755))
	for range 50 { // The directories are in a map, whose order varies.
		c.RunDir = filepath.Join(t.TempDir(), "run")
		_, err := c.write()
		testkit.Must(t, err)
		info, err := os.Stat(c.RunDir)
		testkit.Must(t, err)
		if got := info.Mode().Perm(); got != 0o711 {
			t.Fatalf("got the mode %04o, want 0711", got)
		}
	}
}

func TestCheckBinaries(t *testing.T) {
	c := sampleConfig()
	c.RuntimeDir = t.TempDir()
	if err := os.WriteFile(c.binary("ctr"), nil, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(c.binary("runc"), nil, 0o644); err != nil { // not executable
		t.Fatal(err)
	}
	err := c.checkBinaries()
	if err == nil || strings.Contains(err.Error(), "ctr,") || !strings.Contains(err.Error(), "runc") || !strings.Contains(err.Error(), "cni/bridge") {
		t.Errorf("got %v, want all but ctr named", err)
	}
}

func TestEnviron(t *testing.T) {
	got := sampleConfig().environ([]string{
		"HTTPS_PROXY=http://proxy", "NOTIFY_SOCKET=/run/notify", "LISTEN_FDS=1", "PATH=/usr/bin", hashVariable + "=old",
	})
	want := []string{
		"GOGC=50",
		"HTTPS_PROXY=http://proxy",
		`PATH=/opt/hold "fast"/runtime:/usr/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin`,
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("environment (-got +want):\n%s", diff)
	}
	if got := sampleConfig().environ([]string{"GOGC=200"}); got[0] != "GOGC=200" || len(got) != 2 {
		t.Errorf("with an explicit GOGC: %q", got)
	}
}

func TestLogProblems(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path, []byte(strings.Repeat("old\n", 50000)+"a\nb\ntime=1 level=info msg=i\nc\nd\ne\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if got, want := logProblems(path), "a\nb\nc\nd\ne"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFindRuntimeDir(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("HOLDFAST_RUNTIME_DIR", dir)
	if got, err := FindRuntimeDir(); got != dir || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, dir)
	}
	t.Setenv("HOLDFAST_RUNTIME_DIR", "")
	if got, err := FindRuntimeDir(); err == nil && got != "/usr/libexec/holdfast" {
		t.Errorf("beside a test there is no runtime: got %q", got)
	} else if err != nil && !strings.Contains(err.Error(), "--container-runtime-endpoint") {
		t.Errorf("%v does not say what to do", err)
	}
}

func TestRuntimeRemedy(t *testing.T) {
	checkout := t.TempDir()
	if err := os.CopyFS(checkout, fstest.MapFS{"runtime/build.sh": {}}); err != nil {
		t.Fatal(err)
	}
	const reinstall = "reinstall Holdfast, or set HOLDFAST_RUNTIME_DIR to the runtime's directory"
	for exe, want := range map[string]string{
		checkout + "/bin/holdfast":     `run "make runtime" in ` + checkout,
		checkout + "/holdfast":         `run "make runtime" in ` + checkout + ", and set HOLDFAST_RUNTIME_DIR to " + checkout + "/bin/runtime",
		checkout + "/usr/bin/holdfast": reinstall,
		"":                             reinstall,
	} {
		if got := runtimeRemedy(exe); string(got) != want {
			t.Errorf("%q: got %q, want %q", exe, got, want)
		}
	}
}

func TestBundledImages(t *testing.T) {
	images, err := bundledImages(fstest.MapFS{"pause": {Data: []byte("/pause")}, "demo": {Data: []byte("/demo")}})
	if err != nil {
		t.Fatal(err)
	}
	var refs []string
	for _, img := range images {
		refs = append(refs, img.Refs...)
		if got := string(img.Files[img.Entrypoint[0]].Content); got != img.Entrypoint[0] {
			t.Errorf("%v: the entry point's content is %q", img.Refs, got)
		}
	}
	if !slices.Equal(refs, []string{PauseImage, DemoImage}) {
		t.Errorf("got %v", refs)
	}
}
