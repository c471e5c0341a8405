//go:build full

package deploy

import (
	"bytes"
	"context"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

const (
	checkout = "../../.."
	// lastRelease is the release that TestOperator upgrades from. Its programs are in bin/tools.
	lastRelease, lastReleaseCommit = "v0.12.0", "1e43d527"
	// nextRelease is the tag under which it pushes the checkout's programs.
	nextRelease = "v9.0.0"
)

// An operator runs the commands of the pages in docs/cluster, in a home directory.
type operator struct {
	*cluster
	home, root string // root is the checkout
	registry   string
	// variables is the last line of the latest push.
	variables string
}

// TestOperator follows the pages from upstream's charts to Holdfast's and back. The last release's metrics server
// stands in for upstream's, and a process that does nothing for upstream's provisioner.
func TestOperator(t *testing.T) {
	testenv.Need(t, "kubectl", "helm", "skopeo", "git", "loop")
	d := newDisks(t) // first, so that they outlive the pods
	o := newOperator(t)
	defer o.explainFailure()
	var data *v1.PersistentVolume
	step := func(name string, run func()) {
		t.Log(name)
		run()
		o.prints("kubectl top nodes", `n1 +[1-9]\d*m`)
		o.kept(data)
		if !o.holdsSecret(data) {
			t.Fatalf("%s: %s has lost its data", name, data.Spec.Local.Path)
		}
	}
	startDatabase := func(pv *v1.PersistentVolume) {
		data = o.awaitVolume(pv.Name, "is bound", func(pv *v1.PersistentVolume) bool { return pv.Status.Phase == v1.VolumeBound })
		o.AwaitPodReady("db-0")
		o.run("kubectl exec db-0 -- /demo write /volume/data", secret)
	}

	step("upstream's charts run", func() {
		o.installUpstream(d)
		d.mount(t, "mounts/old")
		pv := o.createVolume(o.upstreamVolume(d, "mounts/old"), v1.VolumeAvailable)
		o.pipe(testdata(t, "database.yaml", "${DEMO}", joined.Image), "kubectl apply -f -")
		startDatabase(pv)
	})
	defer o.watchMetrics()()

	step("migrate", func() {
		source := t.TempDir()
		o.shell(fmt.Sprintf("git -C %s archive %s deploy/charts hack | tar -x -C %s", o.root, lastReleaseCommit, source))
		o.push(source, "bin/tools/"+lastRelease, lastRelease)
		o.want(o.shell(o.commands("addon-migration.md", "Migration check")), `mounts/old +Bound +wiped`)
		o.want(o.shell(o.commands("addon-migration.md", "From upstream's charts")), `mounts/old`)
		o.wantImages(":" + lastRelease)
	})

	upgrade := o.commands("install.md", "Upgrades")
	step("upgrade", func() {
		o.push(o.root, "bin", nextRelease)
		version := regexp.QuoteMeta(o.shell("holdfast-provisioner --version"))
		o.want(o.shell(upgrade), version+version+"$")
		o.wantImages(":" + nextRelease)
	})

	step("a bad upgrade rolls back", func() {
		// The flag turns TLS off, so every scrape fails. The timeout is longer than a replica without samples waits if it is alone.
		const bad = " --timeout 75s --set 'args={--deprecated-kubelet-completely-insecure}'"
		out, err := o.try(regexp.MustCompile(`(?m)^helm upgrade metrics-server .*`).FindString(upgrade) + bad)
		if err == nil || !strings.Contains(err.Error(), "has been rolled back") {
			t.Fatalf("got %v, want a rollback:\n%s", err, out)
		}
	})

	step("pin the kubelets' keys", func() {
		pins := t.TempDir()
		o.createVolume(localVolume("pins", "", o.Name, pins, "operator"), v1.VolumeAvailable)
		o.shell(o.commands("metrics-server.md", "Self-signed kubelets"))
		pin, err := os.ReadFile(filepath.Join(pins, o.Name))
		testkit.Must(t, err)
		o.want(string(pin), `"key": ?"sha256:`)
	})

	step("wipe a disk that has data", func() {
		d.mount(t, "mounts/used")
		testkit.WriteFile(t, d.path("mounts/used/file"), "old")
		const status = "kubectl exec daemonset/local-static-provisioner -- /local-provisioner status"
		o.prints(status, `mounts/used .* has data`)
		command := regexp.MustCompile(`run "(.*mounts/used)"`).FindStringSubmatch(o.run(status))
		if command == nil {
			t.Fatalf("no command in:\n%s", o.run(status))
		}
		o.want(o.shell("echo yes | "+command[1]), "is wiped")
		o.prints(status, `mounts/used .* offered`)
		testkit.Must(t, unix.Unmount(d.path("mounts/used"), unix.MNT_DETACH))
		testkit.Must(t, os.Remove(d.path("mounts/used")))
		o.gone(volumesPath + o.upstreamVolume(d, "mounts/used").Name)
	})

	step("replace a disk", func() {
		testkit.Must(t, unix.Unmount(d.path("mounts/old"), unix.MNT_DETACH))
		o.prints("kubectl events --for=pvc/data-db-0", "VolumeVanished")
		o.shell(o.commands("provisioner.md", "Replacing a disk"))
		testkit.Must(t, os.Remove(d.path("mounts/old")))
		d.mount(t, "mounts/new")
		startDatabase(o.upstreamVolume(d, "mounts/new"))
	})

	step("go back", func() {
		o.shell(o.commands("addon-migration.md", "Going back"))
		o.wantImages("holdfast.local/")
		o.gone("/apis/apiregistration.k8s.io/v1/apiservices/v1.metrics.k8s.io")
		o.gone("/apis/apiregistration.k8s.io/v1/apiservices/v1alpha1.metrics.holdfast.dev")
	})
}

// newOperator starts a cluster and a registry.
func newOperator(t *testing.T) *operator {
	root, err := filepath.Abs(checkout)
	testkit.Must(t, err)
	testkit.DependOn(t, root+"/deploy/charts", root+"/hack/charts", root+"/hack/push")
	server := httptest.NewTLSServer(registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo))))
	t.Cleanup(server.Close)
	node := joined.Start(t, joined.Config{ControllerManager: []string{"--pvclaimbinder-sync-period=2s"}})
	node.RouteAPI()

	home := t.TempDir()
	testkit.WriteFile(t, home+"/registry.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	testkit.Must(t, os.Mkdir(home+"/.kube", 0o700))
	testkit.Must(t, os.Symlink(node.Kubeconfig(), home+"/.kube/config"))
	env := []string{"HOME=" + home, "KUBECONFIG=" + node.Kubeconfig(), "SSL_CERT_FILE=" + home + "/registry.crt", "PATH=" + root + "/bin:" + os.Getenv("PATH")}
	return &operator{cluster: &cluster{Node: node, t: t, env: env}, home: home, root: root, registry: server.Listener.Addr().String() + "/infra"}
}

// commands returns the fenced shell commands in a section of a page.
func (o *operator) commands(page, heading string) string {
	o.t.Helper()
	text, err := os.ReadFile(filepath.Join(checkout, "docs/cluster", page))
	testkit.Must(o.t, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	var script strings.Builder
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?) *```").FindAllStringSubmatch(section, -1) {
		script.WriteString(block[1])
	}
	if script.Len() == 0 {
		o.t.Fatalf("%s has no commands under %q", page, heading)
	}
	return strings.ReplaceAll(script.String(), "node-1", o.Name)
}

func (o *operator) try(script string) (string, error) {
	return execute(o.t.Context(), o.env, "", "bash -euo pipefail -c", "cd; "+o.variables+"\n"+script)
}

func (o *operator) shell(script string) string {
	o.t.Helper()
	out, err := o.try(script)
	testkit.Must(o.t, err)
	return out
}

func (o *operator) want(output, pattern string) {
	o.t.Helper()
	if !regexp.MustCompile(pattern).MatchString(output) {
		o.t.Fatalf("no %q in:\n%s", pattern, output)
	}
}

// wantImages checks that the images of both add-ons contain text.
func (o *operator) wantImages(text string) {
	o.t.Helper()
	const output = " --output=jsonpath={.spec.template.spec.containers[0].image}"
	o.want(o.run("kubectl get daemonset/local-static-provisioner"+output), regexp.QuoteMeta(text))
	o.want(o.run("kubectl get deployment/metrics-server --namespace=kube-system"+output), regexp.QuoteMeta(text))
}

// writeImage writes an archive of an image that has only one program of the checkout.
func (o *operator) writeImage(archive, ref, program, entrypoint string) {
	o.t.Helper()
	content, err := os.ReadFile(filepath.Join(o.root, program))
	testkit.Must(o.t, err)
	var out bytes.Buffer
	_, err = ociimage.Build(&out, ociimage.Image{
		Refs: []string{ref}, Entrypoint: []string{entrypoint},
		Files: map[string]ociimage.File{entrypoint: {Mode: 0o755, Content: content}, "/run": {Mode: os.ModeDir | 0o755}},
	})
	testkit.Must(o.t, err)
	testkit.Must(o.t, os.WriteFile(archive, out.Bytes(), 0o644))
}

// push does what "make push" does after its build, for the programs in bin and the charts in the tree source.
func (o *operator) push(source, bin, tag string) {
	o.t.Helper()
	dir := o.t.TempDir()
	o.writeImage(dir+"/"+provisioner+".tar", image(provisioner), bin+"/holdfast-provisioner", "/local-provisioner")
	o.writeImage(dir+"/"+metricsServer+".tar", image(metricsServer), bin+"/holdfast-metrics-server", "/metrics-server")
	o.shell(fmt.Sprintf("cd %s; VERSION=%s SOURCE_DATE_EPOCH=0 hack/charts %s %[2]s %[4]s", source, tag, o.registry, dir))
	out := strings.TrimSpace(o.shell(fmt.Sprintf("%s/hack/push %s %s %s %[4]s", o.root, o.registry, tag, dir)))
	o.variables = out[strings.LastIndex(out, "\n")+1:]
}

// installUpstream installs upstream's objects as Helm releases, with the selectors of upstream's charts.
func (o *operator) installUpstream(d disks) {
	o.t.Helper()
	archive := filepath.Join(o.t.TempDir(), "upstream.tar")
	o.writeImage(archive, "holdfast.local/upstream:1", "bin/tools/"+lastRelease+"/holdfast-metrics-server", "/metrics-server")
	testkit.Must(o.t, os.Mkdir(d.path("mounts"), 0o755))
	install := func(name, namespace, objects, values string) {
		dir := o.t.TempDir()
		testkit.WriteFile(o.t, dir+"/Chart.yaml", "{apiVersion: v2, version: 1.0.0, name: "+name+"}")
		testkit.WriteFile(o.t, dir+"/templates/objects.yaml", objects)
		o.pipe(values, "helm install --wait --values=- --namespace", namespace, name, dir)
	}
	install("local-static-provisioner", "default",
		testdata(o.t, "upstream/provisioner.yaml", "${DISKS}", string(d), "image: ${IMAGE}", "image: "+joined.Image+"\n          imagePullPolicy: Never\n          args: [sleep, 24h]"),
		testdata(o.t, "takeover.yaml", "${DISKS}", string(d)))
	install(metricsServer, "kube-system",
		testdata(o.t, "upstream/metrics-server.yaml", "${IMAGE}", o.Import(archive),
			"k8s-app: metrics-server", "app.kubernetes.io/name: metrics-server, app.kubernetes.io/instance: metrics-server"),
		"{}")
}

// watchMetrics reads the metrics of nodes until stop is called. A response without metrics fails the test. An
// error does so only if it lasts, because the API server may still forward a request to a pod that is exiting.
func (o *operator) watchMetrics() (stop func()) {
	const maxFailures = 20
	ctx, cancel := context.WithCancel(o.t.Context())
	var reader sync.WaitGroup
	reader.Go(func() {
		ticker := time.NewTicker(time.Second)
		defer ticker.Stop()
		for failures := 0; ; <-ticker.C {
			body, err := o.Admin.Discovery().RESTClient().Get().AbsPath("/apis/metrics.k8s.io/v1beta1/nodes").SetHeader("Accept", "application/json").DoRaw(ctx)
			if ctx.Err() != nil {
				return
			}
			if err == nil && bytes.Contains(body, []byte(`"cpu"`)) {
				failures = 0
				continue
			}
			failures++
			o.t.Logf("no metrics: %v: %s", err, body)
			if err == nil || bytes.Contains(body, []byte("no node has metrics")) || failures > maxFailures {
				o.t.Error("kubectl top has stopped working")
				return
			}
		}
	})
	return func() {
		cancel()
		reader.Wait()
	}
}
