//go:build full

package e2e

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/klauspost/compress/zstd"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestImageCommand follows a developer's loop: load, rebuild, roll out, remove.
func TestImageCommand(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	program := readBytes(t, filepath.Join(binDir, "runtime", "demo"))
	build := func(version string, refs ...string) []byte {
		return archiveOf(t, ociimage.Image{Refs: refs, Entrypoint: []string{"/demo", "serve"}, Files: map[string]ociimage.File{
			"/demo": {Mode: 0o755, Content: program}, "/version": {Mode: 0o644, Content: []byte(version)},
		}})
	}
	digestOf := func(data []byte) string {
		a, err := ociimage.ReadArchive(bytes.NewReader(data), "")
		if err != nil {
			t.Fatal(err)
		}
		return a.Images[0].Targets[0].Digest.String()
	}
	load := func(data []byte) (string, error) {
		return n.run(string(data), holdfastBin, "--root-dir", n.root, "image", "load")
	}
	fails := func(image, want string) {
		t.Helper()
		if out, err := n.try("image", "rm", image); err == nil || !strings.Contains(out, want) {
			t.Errorf("rm %s: got %v, %s; want %q", image, err, out, want)
		}
	}

	first := build("1", "example.test/app:1", "example.test/app:alias")
	n.kubectl("run", "pinned", "--image-pull-policy=Never", "--image=example.test/app:1@"+digestOf(first))
	if out, err := load(first[:len(first)/2]); err == nil || !strings.Contains(out, "standard input: the archive is incomplete") {
		t.Errorf("half an archive: %v, %s", err, out)
	}
	if out, err := load(zstd.EncodeTo(nil, first)); err != nil || !strings.Contains(out, "Loaded example.test/app:1") {
		t.Fatalf("%v, %s", err, out)
	}
	n.running("pinned")

	n.dropImage("app.tar", build("2", "example.test/dev:1"))
	n.waitForStatus("example.test/dev:1")
	rebuilt := build("3", "example.test/dev:1")
	n.dropImage("app.tar", rebuilt)
	n.kubectl("run", "dev", "--image-pull-policy=Never", "--image=example.test/dev:1")
	if got := n.running("dev").Status.ContainerStatuses[0].ImageID; got != "example.test/dev@"+digestOf(rebuilt) {
		t.Errorf("a pod that starts after the archive was replaced runs %s", got)
	}
	if err := containsAll(n.holdfast("image", "ls", "-o", "wide"), "example.test/app:alias", digestOf(first), "app.tar"); err != nil {
		t.Error(err)
	}

	fails("example.test/dev:1", "app.tar: remove that file first")
	fails("holdfast.local/demo", "built in")
	fails("example.test/none", "no such image")
	n.holdfast("image", "rm", "example.test/app:alias")
	fails("example.test/app:1", "pod default/pinned uses it")
	n.kubectl("delete", "pod", "pinned", "--timeout=3m")
	n.holdfast("image", "rm", "example.test/app:1")
	if out := n.holdfast("image", "ls", "-o", "json"); strings.Contains(out, "example.test/app") {
		t.Errorf("after rm: %s", out)
	}
}

func TestImagePrune(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	address := newRecordingRegistry(t, w.host, "sesame", false).address
	image, password := address+"/sesame:1", filepath.Join(t.TempDir(), "password")
	testkit.Must(t, os.WriteFile(password, []byte("sesame"), 0o600))
	n := w.startNode(t, fmt.Sprintf("images: {credentials: [{registry: %q, username: ann, passwordFile: %s}]}", address, password))
	n.write("web.yaml", demoWorkload("Deployment", "web", "", image, "serve", "", ""))
	n.waitForApp("web")
	n.holdfast("stop", "web")
	n.wantOutput(n.holdfast("image", "prune"), "No pulled image is unused")

	n.remove("web.yaml")
	n.awaitOutput("image prune --dry-run", "Would remove "+image)
	n.wantOutput(n.holdfast("image", "ls"), image, "(unused)")
	n.wantOutput(n.holdfast("image", "prune"), "Removed "+image)
	if out := n.holdfast("image", "ls"); strings.Contains(out, image) || !strings.Contains(out, demoImage) {
		t.Errorf("want only the built-in images:\n%s", out)
	}
}

// TestImageOfARolledBackEdit edits a tag while the registry does not respond, loads that image, and rolls back.
func TestImageOfARolledBackEdit(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	var requested atomic.Bool
	silent := w.host.newServer(t, "127.0.0.1:5000", http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		requested.Store(true)
		<-req.Context().Done()
	}))
	silent.Start()
	defer silent.CloseClientConnections()

	n := w.startNode(t)
	const older, newer = "127.0.0.1:5000/web:1", "127.0.0.1:5000/web:2"
	files := map[string]ociimage.File{"/demo": {Mode: 0o755, Content: readBytes(t, filepath.Join(binDir, "runtime", "demo"))}}
	load := func(ref string) {
		file := filepath.Join(t.TempDir(), "web.tar")
		image := ociimage.Image{Refs: []string{ref}, Files: files, Entrypoint: []string{"/demo"}, Env: []string{"IMAGE=" + ref}}
		writeFile(t, file, string(archiveOf(t, image)))
		n.holdfast("image", "load", file)
	}
	load(older)
	n.write("web.yaml", demoWorkload("Deployment", "web", "", older, "serve", "", ""))
	n.holdfast("wait", "web")

	n.write("web.yaml", demoWorkload("Deployment", "web", "", newer, "serve", "", ""))
	n.eventually("the pull begins", func() error {
		if !requested.Load() {
			return errors.New("the registry has had no request")
		}
		return nil
	})
	load(newer)
	n.waitForApp("web", newer)
	n.waitForTrials()

	n.holdfast("rollback", "web")
	n.waitForApp("web", older)
	n.eventually("no pod uses the newer image", func() error {
		if pods := n.kubectl("get", "pods", "-o", "jsonpath={..image}"); strings.Contains(pods, newer) {
			return fmt.Errorf("got %s", pods)
		}
		return nil
	})
	n.mustShell("holdfast image ls | grep '^" + newer + " .* web$'")
	n.wantResult("image rm "+newer, 0, "application web needs "+newer)
}

// A recordingRegistry holds app:1. It accepts a password, or an identity token in exchange for a bearer
// token, and records what it receives.
type recordingRegistry struct {
	address string

	mu       sync.Mutex
	received []string
}

func newRecordingRegistry(t *testing.T, ns netns, secret string, bearer bool) *recordingRegistry {
	t.Helper()
	open := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	for _, req := range pushes(t, secret, "1", demoArchive(t, "example.com/app:1")) {
		open.ServeHTTP(httptest.NewRecorder(), req)
	}
	var listener net.Listener
	ns.do(t, func() (err error) {
		listener, err = net.Listen("tcp4", "127.0.0.1:0")
		return err
	})
	r := &recordingRegistry{address: listener.Addr().String()}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, given, _ := req.BasicAuth()
		given = cmp.Or(given, req.PostFormValue("refresh_token"))
		if given != "" {
			r.mu.Lock()
			r.received = append(r.received, given)
			r.mu.Unlock()
		}
		switch {
		case req.URL.Path == "/token" && given == secret:
			fmt.Fprint(w, `{"access_token":"granted"}`)
		case !bearer && given == secret, req.Header.Get("Authorization") == "Bearer granted":
			open.ServeHTTP(w, req)
		case bearer:
			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.address+`/token",service="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return r
}

func (r *recordingRegistry) secrets() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(r.received)))
}

// TestMirrorCredentials configures a dead mirror, a mirror with a password, and a registry with an
// identity token. Each holds one repository, named like its secret.
func TestMirrorCredentials(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	mirror := newRecordingRegistry(t, host.host, "password", false)
	origin := newRecordingRegistry(t, host.host, "token", true)
	dir := t.TempDir()
	for name, content := range map[string]string{
		"registries.yaml": fmt.Sprintf("mirrors: {%q: {endpoint: ['127.0.0.1:1', %q]}}\nconfigs: {%[2]q: {auth: {username: ann, password: password}}}", origin.address, mirror.address),
		"docker.json":     fmt.Sprintf(`{"auths": {%q: {"auth": "YW5uOg==", "identitytoken": "token"}}}`, origin.address),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	images := fmt.Sprintf("images: {registriesFile: %[1]s/registries.yaml, dockerConfigFile: %[1]s/docker.json", dir)
	n := host.startNode(t, images+"}")
	failure := func(pod string, texts ...string) {
		t.Helper()
		n.kubectl("run", pod, "--image="+origin.address+"/"+pod+":1")
		n.eventually("the error names the endpoints", func() error {
			return containsAll(n.kubectl("get", "pod", pod, "-o", "jsonpath={..waiting.message}"), texts...)
		})
		n.kubectl("delete", "pod", pod, "--timeout=3m")
	}
	for _, repository := range []string{"password", "token"} {
		n.kubectl("run", repository, "--image="+origin.address+"/"+repository+":1")
		n.running(repository)
	}
	failure("absent", "127.0.0.1:1: connect: connection refused", mirror.address+": 404", origin.address+": 404")
	if m, o := mirror.secrets(), origin.secrets(); !slices.Equal(m, []string{"password"}) || !slices.Equal(o, []string{"token"}) {
		t.Errorf("the mirror received %q, and the registry %q", m, o)
	}

	kill(t, n.report().PID)
	n.flags = host.configFlags(t, images+", disableFallback: true}")
	n.up()
	n.kubectl("run", "again", "--image-pull-policy=Always", "--image="+origin.address+"/token:1")
	n.eventually("the registry is not tried", func() error {
		return containsAll(n.kubectl("get", "pod", "again", "-o", "jsonpath={..waiting.message}"), mirror.address+": 404")
	})
}

// TestPullSecretAndMirror uses a mirror that needs the registry's password, as a pull-through cache does.
func TestPullSecretAndMirror(t *testing.T) {
	t.Parallel()
	host := newIsolatedHost(t)
	mirror := newRecordingRegistry(t, host.host, "password", false)
	origin := newRecordingRegistry(t, host.host, "password", false)
	images := fmt.Sprintf("images: {mirrors: [{registry: %q, endpoints: [{url: 'http://%s'}]}]", origin.address, mirror.address)
	n := host.startNode(t, images+"}")
	n.kubectl("create", "secret", "docker-registry", "login", "--docker-server", origin.address, "--docker-username=ann", "--docker-password=password")
	pull := func(pod, repository string) {
		n.kubectl("run", pod, "--image-pull-policy=Always", "--image="+origin.address+"/"+repository+":1", `--overrides={"spec": {"imagePullSecrets": [{"name": "login"}]}}`)
	}

	pull("direct", "password")
	n.running("direct")
	pull("absent", "absent")
	n.eventually("the error has the remedy", func() error {
		return containsAll(n.kubectl("get", "pod", "absent", "-o", "jsonpath={..waiting.message}"), "the mirror "+mirror.address+" has no credentials", "images.forwardCredentials")
	})
	if got := mirror.secrets(); len(got) > 0 {
		t.Errorf("the mirror received %q", got)
	}
	n.kubectl("delete", "pod", "absent", "--timeout=3m")

	kill(t, n.report().PID)
	n.flags = host.configFlags(t, images+", forwardCredentials: true, disableFallback: true}")
	n.up()
	pull("mirrored", "password")
	n.running("mirrored")
}
