//go:build full

package gitrepo_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

type files = map[string]string

const lfsPointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 1\n"

func configMap(name string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}}\n"
}

func overHTTPS(s *gitserver.Server) gitconfig.Settings {
	return gitconfig.Settings{URL: s.URL, TokenFile: s.TokenFile, CAFile: s.CAFile}
}

func overSSH(s *gitserver.Server) gitconfig.Settings {
	return gitconfig.Settings{URL: s.SSHURL, SSHKeyFile: s.SSHKeyFile, KnownHostsFile: s.KnownHostsFile}
}

// A follower is a Repository with the real holdfast-git.
type follower struct {
	*gitrepo.Repository
	t         *testing.T
	dir       string
	published atomic.Pointer[manifestdir.Revision]
	stop      func()
}

func follow(t *testing.T, settings gitconfig.Settings) *follower {
	t.Helper()
	f := &follower{t: t, dir: t.TempDir(), stop: func() {}}
	f.restart(settings)
	return f
}

func (f *follower) stateFile() string { return filepath.Join(f.dir, "state.json") }

func (f *follower) restart(settings gitconfig.Settings) {
	f.t.Helper()
	f.stop()
	testkit.Must(f.t, settings.Validate())
	binary := filepath.Join(testenv.RuntimeDir(f.t), gitrepo.BinaryName)
	parser := manifest.New().WithAllKinds([]manifest.Kind{})
	f.Repository = gitrepo.New(gitrepo.Config{
		Settings: settings, Node: "edge-1", Parser: parser,
		FindBinary: func() (string, error) { return binary, nil },
		StateFile:  f.stateFile(), CheckoutDir: filepath.Join(f.dir, "checkout"),
		Check: func(c gitrepo.Checkout) (manifestdir.Set, error) {
			return c.Read(manifestdir.ReadConfig{Parser: parser, Kustomize: kustomize.Build})
		},
		HasObjects: func() bool { return false },
		Publish:    func(r manifestdir.Revision) { f.published.Store(&r) },
		Log:        slog.New(slog.DiscardHandler),
	})
	f.stop = sync.OnceFunc(testkit.Run(f.t, f.Run))
}

func (f *follower) fetch() gitrepo.Status {
	f.t.Helper()
	testkit.Must(f.t, f.Fetch(f.t.Context(), ""))
	status, _ := f.Status()
	return status
}

// accepts fetches, and checks that a commit is applied with the named objects.
func (f *follower) accepts(commit string, names ...string) {
	f.t.Helper()
	status := f.fetch()
	if status.Rejected != nil || status.Applied == nil || status.Applied.Name != commit {
		f.t.Fatalf("got applied %+v and the problems %v, want commit %s", status.Applied, status.Problems, commit)
	}
	f.provides(names...)
}

func (f *follower) provides(names ...string) {
	f.t.Helper()
	var got []string
	for _, d := range f.published.Load().Documents {
		got = append(got, d.Key.Name)
	}
	if diff := cmp.Diff(got, names); diff != "" {
		f.t.Fatalf("objects (-got +want):\n%s", diff)
	}
}

// rejects fetches, and checks that a commit is rejected and changes nothing.
func (f *follower) rejects(commit, reason string) {
	f.t.Helper()
	before := f.published.Load()
	status := f.fetch()
	if status.Rejected == nil || status.Rejected.Name != commit || !strings.Contains(status.Reason, reason) {
		f.t.Fatalf("got rejected %+v for %q, want %s for %q", status.Rejected, status.Reason, commit, reason)
	}
	if !health.Has(status.Problems, health.RevisionRejected) || f.published.Load() != before {
		f.t.Fatalf("got the problems %v and the revision %+v, want a rejection that changes nothing", status.Problems, f.published.Load())
	}
}

// holds fetches, and checks that a commit is applied with a problem.
func (f *follower) holds(commit, problem string, names ...string) {
	f.t.Helper()
	f.accepts(commit, names...)
	if got := fmt.Sprint(f.published.Load().Problems); !strings.Contains(got, problem) {
		f.t.Fatalf("got the problems %s, want %q", got, problem)
	}
}

func (f *follower) fails(cause string) {
	f.t.Helper()
	err := f.Fetch(f.t.Context(), "")
	if err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "s3cr3t") {
		f.t.Fatalf("got error %v, want %q and no credentials", err, cause)
	}
}

func TestRefs(t *testing.T) {
	for _, test := range []struct {
		name     string
		access   func(*gitserver.Server) gitconfig.Settings
		version0 bool
	}{
		{"https", overHTTPS, false},
		{"ssh", overSSH, false},
		{"https, version 0", overHTTPS, true},
		{"ssh, version 0", overSSH, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := gitserver.Start(t)
			s.Version0.Store(test.version0)
			settings := test.access(s)
			f := follow(t, settings)
			f.fails("no default branch")

			first := s.Commit("a", files{"a.yaml": configMap("a")})
			f.accepts(first, "a")
			second := s.Commit("b", files{"b.yaml": configMap("b")})
			f.accepts(second, "a", "b")
			forced := s.Commit("c", files{"b.yaml": configMap("c")}, "--amend")
			f.accepts(forced, "a", "c")

			settings.Ref = "stable"
			f.restart(settings)
			f.fails(`no branch or tag "stable"`)
			f.provides("a", "c")
			for _, commit := range []string{forced, first} {
				s.Git("tag", "--force", "--annotate", "--message", "release", "stable", commit)
				s.Git("push", "--force", "origin", "refs/tags/stable")
				if got := f.fetch().Applied.Name; got != commit {
					t.Fatalf("got %s, want the tag's commit %s", got, commit)
				}
			}
			s.Git("push", "origin", forced+":refs/heads/stable")
			f.accepts(forced, "a", "c") // a branch precedes a tag

			if test.version0 {
				return // such a server offers only the commits of its refs
			}
			s.Git("push", "origin", ":refs/tags/stable")
			settings.Ref = first
			f.restart(settings)
			f.accepts(first, "a")
			settings.Ref = strings.Repeat("12", 20)
			f.restart(settings)
			f.fails("not our ref")
		})
	}
}

func TestAccess(t *testing.T) {
	s := gitserver.Start(t)
	s.Commit("a", files{"a.yaml": configMap("a")})
	other := gitserver.Start(t)
	write := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		testkit.Must(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	knownHosts, err := os.ReadFile(s.KnownHostsFile)
	testkit.Must(t, err)
	otherHosts, err := os.ReadFile(other.KnownHostsFile)
	testkit.Must(t, err)
	host, _, _ := strings.Cut(string(knownHosts), " ")
	_, otherKey, _ := strings.Cut(string(otherHosts), " ")
	webPage := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "<html>Log in") }))
	defer webPage.Close()
	moved := httptest.NewServer(http.RedirectHandler(webPage.URL+"/info/refs?s3cr3t", http.StatusFound))
	defer moved.Close()

	for _, test := range []struct {
		name   string
		access func(*gitserver.Server) gitconfig.Settings
		change func(*gitconfig.Settings)
		want   string
	}{
		{"no token", overHTTPS, func(s *gitconfig.Settings) { s.TokenFile = "" }, "set manifestRepository.tokenFile"},
		{"wrong token", overHTTPS, func(s *gitconfig.Settings) { s.TokenFile = write("old-s3cr3t") }, "has not expired"},
		{"quoted token", overHTTPS, func(s *gitconfig.Settings) { s.TokenFile = write(`"old-s3cr3t"`) }, "the quotes count"},
		{"missing token", overHTTPS, func(s *gitconfig.Settings) { s.TokenFile += ".none" }, "no such file"},
		{"unknown CA", overHTTPS, func(s *gitconfig.Settings) { s.CAFile = "" }, "set manifestRepository.caFile"},
		{"wrong path", overHTTPS, func(s *gitconfig.Settings) { s.URL += "x" }, "404"},
		{"login page", overHTTPS, func(s *gitconfig.Settings) { *s = gitconfig.Settings{URL: webPage.URL} }, "not from a git server"},
		{"redirect", overHTTPS, func(s *gitconfig.Settings) { *s = gitconfig.Settings{URL: moved.URL} }, "without TLS"},
		{"wrong key", overSSH, func(s *gitconfig.Settings) { s.SSHKeyFile = other.SSHKeyFile }, "rejects the key"},
		{"unknown host", overSSH, func(s *gitconfig.Settings) { s.KnownHostsFile = other.KnownHostsFile }, "has no key of"},
		{"changed host key", overSSH, func(s *gitconfig.Settings) { s.KnownHostsFile = write(host + " " + otherKey) }, "differs from the key"},
		{"wrong path over SSH", overSSH, func(s *gitconfig.Settings) { s.URL += "x" }, "does not appear to be a git repository"},
	} {
		t.Run(test.name, func(t *testing.T) {
			settings := test.access(s)
			test.change(&settings)
			f := follow(t, settings)
			f.fails(test.want)
			if status, _ := f.Status(); !health.Has(status.Problems, health.RepositoryUnreachable) {
				t.Errorf("got %v, want a warning, because the node has no revision", status.Problems)
			}
		})
	}
}

func TestProxy(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("a", files{"a.yaml": configMap("a")})
	var tunnels atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic dTpzM2NyM3Q=" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}
		server, err := new(net.Dialer).DialContext(r.Context(), "tcp", r.Host)
		if err != nil {
			t.Error(err)
			return
		}
		defer server.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		tunnels.Add(1)
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go func() { _, _ = io.Copy(client, server) }()
		_, _ = io.Copy(server, client)
	}))
	defer proxy.Close()

	for _, settings := range []gitconfig.Settings{overHTTPS(s), overSSH(s)} {
		settings.Proxy = strings.Replace(proxy.URL, "//", "//u:wrong-s3cr3t@", 1)
		f := follow(t, settings)
		f.fails("Proxy Authentication Required")

		before := tunnels.Load()
		settings.Proxy = strings.Replace(proxy.URL, "//", "//u:s3cr3t@", 1)
		f.restart(settings)
		f.accepts(commit, "a")
		if tunnels.Load() == before {
			t.Errorf("%s bypassed the proxy", settings.URL)
		}
	}
}

func TestRejections(t *testing.T) {
	s := gitserver.Start(t)
	settings := overHTTPS(s)
	settings.Paths = []string{"common", "nodes/{node}"}
	settings.MaxBytes = new(resource.MustParse("1Mi"))
	link := func(name, target string) { testkit.Must(t, os.Symlink(target, filepath.Join(s.Work, name))) }
	outside := t.TempDir()
	testkit.Must(t, os.WriteFile(filepath.Join(outside, "kustomization.yaml"), []byte("configMapGenerator: [{name: host}]\n"), 0o644))

	// What is outside the node's paths does not matter.
	link("outside", "/etc")
	s.Commit("first", files{
		"common/a.yaml": configMap("a"), "common/renovate.json": "{}", "nodes/edge-2/broken.yaml": "{", "common/video.mp4": lfsPointer,
		"base/kustomization.yaml": "resources: [b.yaml]\n", "base/b.yaml": configMap("b"), "shared/c.yaml": configMap("c"),
		"nodes/edge-1/app/kustomization.yaml": "namePrefix: one-\nresources: [../../../base]\n",
	})
	link("nodes/edge-1/shared", "../../shared")
	good := s.Commit("good", nil)
	f := follow(t, settings)
	f.accepts(good, "a", "one-b", "c")

	if got := f.published.Load().Problems; len(got) > 0 {
		t.Errorf("got %v from files that are no manifests", got)
	}

	half := strings.Repeat("0", 600<<10)
	for want, changes := range map[string]files{
		"git:common: the commit lacks this path": {"common/a.yaml": "", "common/renovate.json": "", "common/video.mp4": ""},
		"uploadpack.allowFilter":                 {"docs/zeros": half + half},
		"larger than 1 MiB":                      {"common/x": half, "shared/y": half},
	} {
		f.rejects(s.Commit("bad", changes), want)
		s.Git("reset", "--hard", good)
	}

	// An invalid file removes nothing, and rejects no commit.
	commit := func(changes files) func() string { return func() string { return s.Commit("bad", changes) } }
	const overlay = "nodes/edge-1/app/kustomization.yaml"
	for _, test := range []struct {
		push func() string
		want string
	}{
		{commit(files{"common/a.yaml": "kind: [\n"}), "git:common/a.yaml:"},
		{commit(files{"common/again.yaml": configMap("c")}), "duplicate"},
		{commit(files{"common/big.yaml": lfsPointer}), "Git LFS"},
		{commit(files{overlay: "resources: [" + strings.Repeat("../", 20) + outside + "]\n"}), "outside the repository"},
		{commit(files{overlay: "resources: [../../../outside]\n"}), "leaves the repository"},
		{commit(files{"base/b.yaml": ""}), "base/b.yaml does not exist"},
		{func() string {
			link("common/passwd.yaml", "/etc/passwd")
			return s.Commit("bad", nil)
		}, "git:common/passwd.yaml: it is a symlink that leaves"},
		{func() string {
			link("common/top", "..")
			link("common/up", "top/..")
			return s.Commit("bad", nil)
		}, "git:common/up: it is a symlink that leaves"},
		{func() string {
			s.Git("update-index", "--add", "--cacheinfo", "160000,"+good+",common/vendor")
			s.Git("commit", "--message", "bad")
			return s.Push()
		}, "submodule"},
	} {
		f.holds(test.push(), test.want, "a", "one-b", "c")
		s.Git("reset", "--hard", good)
	}
	f.accepts(s.Push(), "a", "one-b", "c")
	if left, _ := filepath.Glob(filepath.Join(f.dir, "*")); !cmp.Equal(left, []string{f.stateFile()}) {
		t.Errorf("got %v, want only the state file", left)
	}
}

// TestCharts has a chart and its values outside the node's paths.
func TestCharts(t *testing.T) {
	s := gitserver.Start(t)
	settings := overHTTPS(s)
	settings.Paths = []string{"node"}
	chart := func(spec string) string {
		return configMap("a") + "---\n{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: app}, spec: {" + spec + "}}\n"
	}
	good := s.Commit("good", files{
		"node/app.yaml":               chart("chart: ../charts/app, valuesFiles: [../values/app.yaml]"),
		"charts/app/Chart.yaml":       "name: app\ndependencies: [{name: base, repository: 'file://../../lib/base'}]\n",
		"charts/app/templates/a.yaml": "{{ .Values }}\n", "values/app.yaml": "b: c\n",
		"lib/base/Chart.yaml":        "name: base\nversion: 1.0.0\n",
		"lib/base/requirements.yaml": "dependencies: [{name: common, repository: 'file://../common'}]\n",
		"lib/common/Chart.yaml":      "name: common\nversion: 1.0.0\n",
	})
	f := follow(t, settings)
	f.accepts(good, "a", "app")
	want := f.published.Load().Documents[1]
	if got := string(want.Written); !strings.Contains(got, "chartContent") || !strings.Contains(got, "b: c") {
		t.Errorf("got %s, want the chart and its values", got)
	}

	for problem, change := range map[string]func() files{
		"Git LFS":      func() files { return files{"charts/app/charts/db.tgz": lfsPointer} },
		"it leads out": func() files { return files{"node/app.yaml": chart("chart: ../../app")} },
		"a symlink that leaves": func() files {
			testkit.Must(t, os.Symlink(t.TempDir(), filepath.Join(s.Work, "charts/app/files")))
			return nil
		},
	} {
		f.holds(s.Commit("bad", change()), problem, "a", "app")
		if !f.published.Load().Documents[1].Equal(want) {
			t.Errorf("%s: the HelmChart has changed", problem)
		}
		s.Git("reset", "--hard", good)
	}
}

func TestInvalidFiles(t *testing.T) {
	s := gitserver.Start(t)
	f := follow(t, overHTTPS(s))
	f.accepts(s.Commit("first", files{
		"a.yaml": configMap("a"), "b.yaml": configMap("b"), "prod/kustomization.yaml": "resources: [../base]\nnamePrefix: prod-\n",
		"base/kustomization.yaml": "resources: [c.yaml]\n", "base/c.yaml": configMap("c"),
	}), "a", "b", "prod-c")
	f.holds(s.Commit("rename and break", files{"a.yaml": "", "x.yaml": "{", "b.yaml": configMap("new")}), "git:x.yaml", "a", "new", "prod-c")

	f.restart(overHTTPS(s))
	f.holds(s.Commit("remove another", files{"b.yaml": ""}), "git:x.yaml", "a", "prod-c")
	f.holds(s.Commit("lose the base", files{"prod/kustomization.yaml": "resources: [../typo]\n"}), "git:prod/", "a", "prod-c")
	last := s.Commit("remove the invalid file", files{"x.yaml": ""})
	f.holds(last, "git:prod/", "prod-c")

	// Without the stored revision, nothing would retain the documents.
	f.stop()
	testkit.Must(t, os.WriteFile(f.stateFile(), nil, 0o600))
	f.restart(overHTTPS(s))
	if status := f.fetch(); status.Rejected == nil || !f.published.Load().Lost {
		t.Errorf("got %+v, want a rejection", status)
	}
}

func TestLimitsCountOnlyThePaths(t *testing.T) {
	s := gitserver.Start(t)
	s.Git("-C", s.Git("remote", "get-url", "origin"), "config", "uploadpack.allowFilter", "true")
	content := files{
		"docs/large": strings.Repeat("0", 2<<20), manifestdir.IgnoreFile: "draft.yaml\n", "nodes/one/draft.yaml": configMap("draft"),
		"nodes/one/app/kustomization.yaml":   "resources: [../../../link/an overlay]\n",
		"apps/an overlay/kustomization.yaml": "resources: [../base]\n",
		"apps/base/kustomization.yaml":       "resources: [a.yaml]\n", "apps/base/a.yaml": configMap("a"),
	}
	for i := range 10_001 {
		content["docs/"+strconv.Itoa(i)] = "text"
	}
	testkit.Must(t, os.Symlink("apps", filepath.Join(s.Work, "link")))
	commit := s.Commit("first", content)

	for _, settings := range []gitconfig.Settings{overHTTPS(s), overSSH(s)} {
		settings.MaxBytes = new(resource.MustParse("1Mi"))
		settings.Paths = []string{"nodes/one"}
		f := follow(t, settings)
		f.accepts(commit, "a")
		for path, want := range map[string]string{"docs": "more than 10000 files", "docs/large": "larger than 1 MiB"} {
			settings.Paths = []string{path}
			f.restart(settings)
			f.rejects(commit, want)
		}
	}
}

func TestRemovalOfEverything(t *testing.T) {
	s := gitserver.Start(t)
	f := follow(t, overHTTPS(s))
	f.accepts(s.Commit("empty", files{"README": "text"}))
	f.accepts(s.Commit("a", files{"a.yaml": configMap("a")}), "a")

	older := s.Commit("remove", files{"a.yaml": ""})
	empty := s.Commit("again", nil)
	testkit.Must(t, f.Fetch(t.Context(), older[:7]))
	f.provides("a")
	f.rejects(empty, "would remove all objects")
	testkit.Must(t, f.Fetch(t.Context(), empty[:7]))
	f.accepts(empty)

	f.accepts(s.Commit("a", files{"a.yaml": configMap("a")}), "a")
	f.accepts(s.Commit("remove", files{"a.yaml": "", gitrepo.AllowEmptyFile: "\n"}))
}

func TestSignatures(t *testing.T) {
	testenv.Need(t, "ssh-keygen")
	s := gitserver.Start(t)
	s.Git("config", "gpg.format", "ssh")
	dir := t.TempDir()
	public := map[string]string{}
	for _, kind := range []string{"ed25519", "ecdsa", "rsa"} {
		testkit.Must(t, exec.CommandContext(t.Context(), "ssh-keygen", "-q", "-N", "", "-t", kind, "-f", filepath.Join(dir, kind)).Run())
		key, err := os.ReadFile(filepath.Join(dir, kind+".pub"))
		testkit.Must(t, err)
		public[kind] = string(key)
	}
	signedBy := func(kind string) string {
		return s.Commit(kind, files{"a.yaml": configMap(kind)}, "--gpg-sign="+filepath.Join(dir, kind))
	}
	settings := overHTTPS(s)
	settings.AllowedSignersFile = filepath.Join(dir, "signers")
	signers := public["ed25519"] + `ann@example.com namespaces="git" ` + public["rsa"]
	testkit.Must(t, os.WriteFile(settings.AllowedSignersFile, []byte(signers), 0o644))
	f := follow(t, settings)

	f.accepts(signedBy("ed25519"), "ed25519")
	f.accepts(signedBy("rsa"), "rsa")
	forged := filepath.Join(dir, "forged")
	testkit.Must(t, os.WriteFile(forged, []byte(s.Git("cat-file", "commit", "HEAD")+" and more\n"), 0o644))
	s.Git("reset", "--hard", s.Git("hash-object", "-w", "-t", "commit", forged))
	f.rejects(s.Push(), "signature is invalid")
	f.rejects(s.Commit("unsigned", nil), "not signed")

	unlisted := signedBy("ecdsa")
	f.rejects(unlisted, "does not list")
	testkit.Must(t, os.WriteFile(settings.AllowedSignersFile, []byte("bob@example.com "+public["ecdsa"]), 0o644))
	f.accepts(unlisted, "ecdsa")

	testkit.Must(t, os.Remove(settings.AllowedSignersFile))
	f.fails("allowedSignersFile")
}

func TestStoredRevision(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("a", files{"one/a.yaml": configMap("apple"), "two/b.yaml": configMap("b")})
	settings := overHTTPS(s)
	f := follow(t, settings)
	f.accepts(commit, "apple", "b")

	s.Away.Store(true)
	f.restart(settings)
	f.provides("apple", "b")

	f.stop()
	stored, err := os.ReadFile(f.stateFile())
	testkit.Must(t, err)
	for _, damaged := range [][]byte{nil, stored[:len(stored)/2], bytes.Replace(stored, []byte("apple"), []byte("ample"), 1)} {
		testkit.Must(t, os.WriteFile(f.stateFile(), damaged, 0o600))
		f.restart(settings)
		if got := f.published.Load(); !got.Unknown || !got.Lost {
			t.Fatalf("got %+v from a damaged file, want a lost revision", got)
		}
	}
	s.Away.Store(false)
	f.accepts(commit, "apple", "b")

	settings.Paths = []string{"two"}
	f.restart(settings)
	f.accepts(commit, "b")

	f.restart(gitconfig.Settings{})
	f.provides("b")
	if status, _ := f.Status(); !health.Has(status.Problems, health.RepositoryDetached) {
		t.Errorf("got %v, want RepositoryDetached", status.Problems)
	}
	testkit.Must(t, f.Forget(t.Context()))
	f.provides()
	if _, exists := f.Status(); exists {
		t.Error("a forgotten repository has a status")
	}
}

func TestTimeout(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("a", files{"a.yaml": configMap("a")})
	s.Stall.Store(true)
	settings := overHTTPS(s)
	settings.Timeout = &metav1.Duration{Duration: time.Second}
	f := follow(t, settings)
	f.fails("did not finish within 1s")

	s.Stall.Store(false)
	f.restart(overHTTPS(s))
	f.accepts(commit, "a")
}

// TestPolls checks that neither an applied nor a rejected commit is downloaded or written again.
func TestPolls(t *testing.T) {
	s := gitserver.Start(t)
	s.Commit("a", files{"a.yaml": configMap("a")})
	settings := overHTTPS(s)
	settings.Interval = &metav1.Duration{Duration: time.Second}
	f := follow(t, settings)
	awaitPolls := func(n int64) {
		goal := s.Connections.Load() + n
		testkit.Until(t, "the node polls", func() bool { return s.Connections.Load() >= goal })
	}
	testkit.Until(t, "the commit is applied", func() bool { return !f.published.Load().Unknown })
	before, err := os.Stat(f.stateFile())
	testkit.Must(t, err)

	awaitPolls(2)
	s.Commit("remove all", files{"a.yaml": ""})
	awaitPolls(4)
	after, err := os.Stat(f.stateFile())
	testkit.Must(t, err)
	if got := s.Downloads.Load(); got != 2 || !os.SameFile(before, after) {
		t.Errorf("got %d downloads, want 2; the state file is the same: %t", got, os.SameFile(before, after))
	}
}

// TestTraffic checks that a poll is small, however many refs the repository has.
func TestTraffic(t *testing.T) {
	s := gitserver.Start(t)
	commit := s.Commit("a", files{"a.yaml": configMap("a")})
	push := []string{"push", "--quiet", "origin"}
	for i := range 500 {
		push = append(push, commit+":refs/pull/"+strconv.Itoa(i)+"/head")
	}
	s.Git(push...)

	for _, settings := range []gitconfig.Settings{overHTTPS(s), overSSH(s)} {
		settings.Ref = "main"
		f := follow(t, settings)
		f.accepts(commit, "a")
		f.fetch() // the first poll of the loop may follow the first fetch
		const polls = 10
		bytes := s.Bytes.Load()
		for range polls {
			f.fetch()
		}
		perPoll := (s.Bytes.Load() - bytes) / polls
		t.Logf("%s: %d bytes a poll", settings.URL, perPoll)
		if perPoll > 8000 {
			t.Errorf("%s: got %d bytes a poll, want at most 8000", settings.URL, perPoll)
		}
		f.stop()
	}
}
