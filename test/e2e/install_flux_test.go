//go:build full

package e2e

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/gitserver"
	"github.com/holdfast-dev/holdfast/test/harness/hostimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The addresses that testdata/flux names.
const (
	fluxRegistry = lanAddress + ":5000"
	fluxBlog     = hostAddress + ":8001"
	fluxWiki     = hostAddress + ":8002"
)

// releaseInFile is a HelmRelease for the manifest directory.
const releaseInFile = `{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {name: notes}, spec: {interval: 10m,
  chart: {spec: {chart: site, version: 1.0.0, sourceRef: {kind: HelmRepository, name: charts, namespace: flux-system}}},
  values: {port: 8003, title: notes}}}
`

// TestFlux lets Flux's controllers deploy the repository in testdata/flux, and takes the node through its life.
func TestFlux(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string][]string{"default": nil, "hardened": {"security: {profile: hardened}"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFluxNode(t, settings...)

			t.Log("a HelmRelease in the manifest directory waits for Flux")
			f.write("notes.yaml", releaseInFile)
			f.awaitOutput("status -o json", "install Flux with its controllers")
			f.bootstrap()
			f.awaitSites("1.0.0")
			f.eventually("Flux installs the file's release", f.lan.serves(hostAddress+":8003", "notes 1.0.0"))
			f.query("create table records (n int); insert into records values (1) returning n", "1")
			f.awaitHealthy()

			f.testStalled()
			f.testUpgrade()
			f.testReboot()
			f.testRestore()
			f.testPrune()
		})
	}
}

// TestFluxRetries waits until a Kustomization that keeps failing is a problem. That takes five minutes, during which
// Flux resets the time of its condition at each attempt.
func TestFluxRetries(t *testing.T) {
	t.Parallel()
	f := newFluxNode(t)
	f.git.Commit("mistake", commitFiles{"infrastructure/typo.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: typo, namespace: home}, data: {no spaces: here}}\n"})
	f.bootstrap()
	f.awaitMinutes("the Kustomization is a problem", func() bool {
		_, err := f.problemOf(health.ResourceNotReady, "infrastructure")
		return err == nil
	})
	f.wantResult("status", 4, "Kustomization flux-system/infrastructure: is not ready", "ConfigMap/home/typo")

	f.git.Commit("correction", commitFiles{"infrastructure/typo.yaml": ""})
	f.awaitEnd(health.ResourceNotReady, "infrastructure")
}

// A fluxNode is a node with Flux's images. Its LAN has a git server and a registry of charts.
type fluxNode struct {
	*node
	*isolatedHost
	git    *gitserver.Server
	db     *dbClient
	images string // a directory of archives
}

func newFluxNode(t *testing.T, settings ...string) *fluxNode {
	t.Helper()
	w := newIsolatedHost(t)
	f := &fluxNode{isolatedHost: w, git: gitserver.StartAt(t, string(w.lan), lanAddress), images: t.TempDir()}
	f.db = &dbClient{from: w.lan, command: []string{
		hostimage.PostgresBinDir(t) + "/psql", "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1",
		"host=" + hostAddress + " user=postgres password=sesame",
	}}
	testkit.Must(t, os.CopyFS(f.git.Work, os.DirFS("testdata/flux")))

	images := map[string]ociimage.Image{"postgres": hostimage.Postgres(t)}
	for _, name := range []string{"source-controller", "kustomize-controller", "helm-controller"} {
		program := mustAbs(filepath.Join(binDir, "tools", "flux", name))
		testenv.Need(t, program)
		images[name] = ociimage.Image{Files: programFiles(t, map[string]string{"/" + name: program}), Entrypoint: []string{"/" + name}, User: "65534:65534"}
		testkit.Must(t, os.CopyFS(filepath.Join(f.git.Work, "clusters/home/flux-system/controllers", name), os.DirFS(program+".config")))
	}
	for name, image := range images {
		image.Refs = []string{"holdfast.local/" + name + ":test"}
		testkit.Must(t, os.WriteFile(filepath.Join(f.images, name+".tar"), archiveOf(t, image), 0o644))
	}

	f.createNode(t, settings...)
	f.up()
	w.lan.newServer(t, fluxRegistry, registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))).Start()
	f.pushChart("1.0.0")
	return f
}

// createNode replaces the node by a new one that has only the images, and does not run yet.
func (f *fluxNode) createNode(t *testing.T, settings ...string) {
	t.Helper()
	f.node = f.newNode(t, settings...)
	testkit.Must(t, os.CopyFS(filepath.Join(f.root, "images"), os.DirFS(f.images)))
}

func (f *fluxNode) pushChart(version string) {
	f.t.Helper()
	archive := f.packageChart("testdata/flux/charts/site", "--version", version)
	f.holdfast("helm", "push", archive, "oci://"+fluxRegistry+"/charts", "--plain-http")
}

// edited returns a file of the repository, with one text replaced.
func (f *fluxNode) edited(name, old, replacement string) string {
	f.t.Helper()
	text := read(f.t, filepath.Join(f.git.Work, name))
	testkit.Must(f.t, containsAll(text, old))
	return strings.Replace(text, old, replacement, 1)
}

// bootstrap does what "flux bootstrap" does. From then on, Flux applies its own manifests from the repository.
func (f *fluxNode) bootstrap() {
	f.t.Helper()
	const dir = "clusters/home/flux-system"
	f.git.Commit("bootstrap", commitFiles{dir + "/sync.yaml": f.edited(dir+"/sync.yaml", "GIT_URL", f.git.SSHURL)})
	f.kubectl("apply", "--server-side", "-k", filepath.Join(f.git.Work, dir, "controllers"))
	f.kubectl("wait", "crd", "--all", "--for=condition=Established", "--timeout", waitTimeout.String())
	f.kubectl("-n", "flux-system", "create", "secret", "generic", "flux-system",
		"--from-file", "identity="+f.git.SSHKeyFile, "--from-file", "known_hosts="+f.git.KnownHostsFile)
	f.kubectl("apply", "--server-side", "-f", filepath.Join(f.git.Work, dir, "sync.yaml"))

	n := f.node
	f.t.Cleanup(func() {
		if n.t.Failed() {
			out, _ := n.tryKubectl("", "get", "gitrepositories,kustomizations,helmreleases,helmcharts.source.toolkit.fluxcd.io", "-A")
			n.t.Log(out)
		}
	})
}

// awaitSites waits until both releases serve a version of the chart, with the repository's variables replaced.
func (f *fluxNode) awaitSites(version string) {
	f.t.Helper()
	f.eventually("the chart from the registry serves", f.lan.serves(fluxBlog, "blog at home "+version))
	f.eventually("the chart from a directory serves", f.lan.serves(fluxWiki, "wiki at home "+version))
}

// query waits until the database accepts a statement, and checks the result.
func (f *fluxNode) query(statement, want string) {
	f.t.Helper()
	var got string
	f.eventually("the database responds", func() (err error) {
		got, err = f.db.query(f.t.Context(), statement)
		return err
	})
	if got != want {
		f.t.Fatalf("%s: got %q, want %q", statement, got, want)
	}
}

// awaitHealthy waits until Flux has applied the last commit, and the node has no error.
func (f *fluxNode) awaitHealthy() {
	f.t.Helper()
	applied := "main@sha1:" + f.git.Git("rev-parse", "HEAD") + " True"
	f.eventually("Flux applies "+applied, func() error {
		out, err := f.tryKubectl("", "get", "kustomizations", "-A", "-o",
			`jsonpath={range .items[*]}{.metadata.name} {.status.lastAppliedRevision} {.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}`)
		if err != nil || strings.Count(out, applied) != strings.Count(out, "\n") {
			return fmt.Errorf("got %s", out)
		}
		return nil
	})
	f.kubectl("wait", "helmreleases", "--all", "-A", "--for=condition=Ready", "--timeout", waitTimeout.String())
	f.eventually("the node has no error", f.hasNoProblem)
}

func (f *fluxNode) testStalled() {
	f.t.Log("a Kustomization and a HelmRelease stall")
	f.git.Commit("mistakes", commitFiles{
		"apps/sites/wiki.yaml": f.edited("apps/sites/wiki.yaml", "8002", "80002"),
		"clusters/home/broken.yaml": `{apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: broken, namespace: flux-system},
  spec: {sourceRef: {kind: GitRepository, name: flux-system}, interval: 10m, prune: true, path: ./none,
    dependsOn: [{name: db, readyExpr: "dep.status ="}]}}`,
	})
	f.awaitProblem(health.ResourceNotReady, "broken")
	f.wantOutput(f.followRemedy(health.ResourceNotReady, "wiki"), "UpgradeFailed")
	f.wantResult("status", 4, "Kustomization flux-system/broken: has stalled", "HelmRelease home/wiki: has stalled", "80002")

	f.git.Git("revert", "--no-edit", "HEAD")
	f.git.Push()
	f.awaitHealthy()
}

func (f *fluxNode) testUpgrade() {
	f.t.Log("a commit upgrades both charts, and restarts the database")
	f.pushChart("1.1.0")
	f.git.Commit("upgrade", commitFiles{
		"apps/sites/blog.yaml":   f.edited("apps/sites/blog.yaml", "1.0.0", "1.1.0"),
		"charts/site/Chart.yaml": f.edited("charts/site/Chart.yaml", "1.0.0", "1.1.0"),
		"apps/db/db.yaml":        f.edited("apps/db/db.yaml", "max_connections=20", "max_connections=30"),
	})
	f.awaitSites("1.1.0")
	f.awaitHealthy()
	f.query("show max_connections", "30")
	f.query("select max(n) from records", "1")
}

func (f *fluxNode) testReboot() {
	f.t.Log("the host reboots while the git server is away")
	f.git.Away.Store(true)
	f.lan.run(f.t, "ip link delete eth0") // the kernel would remove it too late
	f.reboot()
	f.connect(f.t)
	f.up()
	f.awaitSites("1.1.0")
	f.query("select max(n) from records", "1")

	f.git.Away.Store(false)
	f.git.Commit("after the reboot", nil)
	f.awaitHealthy()
}

func (f *fluxNode) testRestore() {
	f.t.Log("the database is restored while Flux leaves it alone")
	file := filepath.Join(f.t.TempDir(), "node.tar.zst")
	f.wantOutput(f.holdfast("backup", "--volumes", file), "home/db")
	f.query("insert into records values (2) returning n", "2")
	f.kubectl("-n", "flux-system", "patch", "kustomization/db", "--type", "merge", "--patch", `{"spec": {"suspend": true}}`)
	f.kubectl("-n", "home", "scale", "deployment/db", "--replicas", "0")
	f.awaitOutput("kubectl -n home get pods -l app=db", "No resources found")
	f.holdfast("restore", "--claim", "home/db", "--overwrite", file)
	f.kubectl("-n", "flux-system", "patch", "kustomization/db", "--type", "merge", "--patch", `{"spec": {"suspend": false}}`)
	f.query("select max(n) from records", "1")

	f.t.Log("a new node is restored from the backup, and follows the repository")
	restore := []string{"restore", file}
	if key, err := os.ReadFile(filepath.Join(f.root, "encryption.key")); err == nil {
		saved := filepath.Join(f.t.TempDir(), "encryption.key")
		testkit.Must(f.t, os.WriteFile(saved, key, 0o600))
		restore = append(restore, "--encryption-key-file", saved)
	}
	f.holdfast("uninstall", "--yes")
	testkit.Must(f.t, os.RemoveAll(f.root))

	f.createNode(f.t)
	f.startAsPrinted(f.holdfast(restore...))
	f.awaitSites("1.1.0")
	f.query("select max(n) from records", "1")
	f.git.Commit("after the restore", nil)
	f.awaitHealthy()
}

func (f *fluxNode) testPrune() {
	f.t.Log("Flux prunes a release, and the database with its claim")
	f.git.Commit("prune", commitFiles{
		"apps/sites/wiki.yaml":    "",
		"apps/sites.yaml":         f.edited("apps/sites.yaml", "  dependsOn: [{name: db}]\n", ""),
		"apps/kustomization.yaml": f.edited("apps/kustomization.yaml", "db.yaml, ", ""),
	})
	f.awaitAbsent("-n home deployment/wiki")
	f.awaitAbsent("-n home pvc/db")
	f.awaitOutput("disks", "home/db")
	f.awaitHealthy()
	testkit.Must(f.t, f.lan.serves(fluxBlog, "blog at home")())
}
