//go:build full

package e2e

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

const movingTag = "moving.example/app:latest"

// A pinnedNode has the application web, and a private registry that serves movingTag.
type pinnedNode struct {
	*node
	registry http.Handler
	mirror   string            // the settings that lead to the registry
	ids      map[string]string // image IDs by version
	status   atomic.Int32      // if not 0, the registry's response to every request
	requests atomic.Int32
}

func newPinnedNode(t *testing.T) *pinnedNode {
	n := &pinnedNode{node: newNode(t), registry: registry.New(), ids: map[string]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		n.requests.Add(1)
		_, password, _ := req.BasicAuth()
		switch status := int(n.status.Load()); {
		case status != 0:
			w.WriteHeader(status)
		case password != registryPassword:
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		default:
			n.registry.ServeHTTP(w, req)
		}
	}))
	t.Cleanup(server.Close)
	n.mirror = fmt.Sprintf("images: {disableFallback: true, forwardCredentials: true, mirrors: [{registry: '*', endpoints: [{url: %q}]}]}\n", server.URL)
	return n
}

// build returns the archive of a version. The version "broken" cannot start.
func (n *pinnedNode) build(version string) []byte {
	n.t.Helper()
	program, err := os.ReadFile(filepath.Join(binDir, "runtime", "demo"))
	if err != nil {
		n.t.Fatal(err)
	}
	image := ociimage.Image{
		Refs: []string{movingTag}, Files: map[string]ociimage.File{"/demo": {Mode: 0o755, Content: program}},
		Entrypoint: []string{"/demo", "serve"}, Env: []string{"VERSION=" + version},
	}
	if version == "broken" {
		image.Entrypoint = []string{"/absent"}
	}
	var archive bytes.Buffer
	if n.ids[version], err = ociimage.Build(&archive, image); err != nil {
		n.t.Fatal(err)
	}
	return archive.Bytes()
}

// buildLegacy is like build, in the format of Docker 24, whose images have no digest.
func (n *pinnedNode) buildLegacy(version string) []byte {
	n.t.Helper()
	var archive bytes.Buffer
	in, out := tar.NewReader(bytes.NewReader(n.build(version))), tar.NewWriter(&archive)
	add := func(name string, data []byte) {
		if err := out.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}); err != nil {
			n.t.Fatal(err)
		}
		if _, err := out.Write(data); err != nil {
			n.t.Fatal(err)
		}
	}
	for _, err := in.Next(); err == nil; _, err = in.Next() {
		switch data, err := io.ReadAll(in); {
		case err != nil:
			n.t.Fatal(err)
		case fmt.Sprintf("sha256:%x", sha256.Sum256(data)) == n.ids[version]:
			add("config.json", data)
		case len(data) > 0 && !json.Valid(data):
			add("layer.tar", data)
		}
	}
	add("manifest.json", fmt.Appendf(nil, `[{"Config": "config.json", "RepoTags": [%q], "Layers": ["layer.tar"]}]`, movingTag))
	if err := out.Close(); err != nil {
		n.t.Fatal(err)
	}
	return archive.Bytes()
}

func (n *pinnedNode) publish(version string) {
	n.t.Helper()
	for _, req := range pushes(n.t, "app", "latest", n.build(version)) {
		resp := httptest.NewRecorder()
		n.registry.ServeHTTP(resp, req)
		if resp.Code != http.StatusCreated {
			n.t.Fatalf("%s %s: %d %s", req.Method, req.URL, resp.Code, resp.Body)
		}
	}
}

func (n *pinnedNode) writeWeb(policy, note string) {
	n.t.Helper()
	web := demoWorkload("Deployment", "web", "strategy: {type: Recreate}", movingTag, "", "env: [{name: NOTE, value: "+note+"}]", "imagePullSecrets: [{name: login}]")
	n.write("web.yaml", strings.Replace(web, "IfNotPresent", policy, 1)+fmt.Sprintf(`---
{apiVersion: v1, kind: Secret, metadata: {name: login}, type: kubernetes.io/dockerconfigjson,
 stringData: {.dockerconfigjson: '{"auths": {"moving.example": {"username": %q, "password": %q}}}'}}
`, registryUser, registryPassword))
}

// runs waits until web has one pod, which is pinned and runs a version. It returns the pod's name.
func (n *pinnedNode) runs(version string) (name string) {
	n.t.Helper()
	n.eventually("web runs version "+version, func() error {
		pods := n.podsOfApp("web")
		if len(pods) != 1 || imagepin.Of(&pods[0])[movingTag] == "" {
			return errors.New("no single pinned pod")
		}
		name = pods[0].Name
		out, err := n.tryKubectl("", "exec", name, "--", "/demo", "env")
		return errors.Join(err, containsAll(out, "VERSION="+version+"\n"))
	})
	n.waitForApp("web", "Image:"+movingTag+",")
	return name
}

func (n *pinnedNode) client() *control.Client {
	return control.NewClient(n.openInstance().ControlSocket())
}

func (n *pinnedNode) awaitState(state string) {
	n.t.Helper()
	n.eventually("web is "+state, func() error {
		apps, err := n.client().Applications(n.t.Context())
		if err == nil && (len(apps) != 1 || apps[0].State != state) {
			return fmt.Errorf("got %+v", apps)
		}
		return err
	})
}

func (n *pinnedNode) update(dryRun bool, want int) {
	n.t.Helper()
	if got, err := n.client().UpdateApplication(n.t.Context(), "web", control.UpdateOptions{DryRun: dryRun}); err != nil || len(got) != want {
		n.t.Fatalf("got the updates %v, %v, want %d", got, err, want)
	}
}

func (n *pinnedNode) hasImage(version string) bool {
	n.t.Helper()
	return strings.Contains(n.holdfast("image", "ls", "-o", "json"), n.ids[version])
}

// loseImage removes a version from the runtime, and replaces the pod.
func (n *pinnedNode) loseImage(version string) {
	n.t.Helper()
	n.mustShell(fmt.Sprintf(`ctr() { %s --address %s --namespace k8s.io images "$@"; }
		target=$(ctr ls | awk '$1 == %q {print $3}')
		ctr rm $(ctr ls -q "target.digest==$target")`, ctrBin, n.openInstance().Run("containerd.sock"), n.ids[version]))
	n.awaitRemoval(version)
	n.kubectl("delete", "pod", "-l", "app=web")
}

func (n *pinnedNode) awaitRemoval(version string) {
	n.t.Helper()
	n.eventually("version "+version+" is removed", func() error {
		if n.hasImage(version) {
			return errors.New("it is present")
		}
		return nil
	})
}

func TestPinnedTag(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	n.publish("1")
	n.upWith(n.mirror + "pinImages: false\n")
	n.writeWeb("Always", "first")
	before := n.waitForApp("web")

	t.Log("Turning pinning on restarts nothing.")
	n.publish("broken")
	n.requests.Store(0)
	n.stopAgent()
	n.upWith(n.mirror)
	pod := n.runs("1")
	if after := n.waitForApp("web"); after != before {
		t.Errorf("got containers %s, want %s", after, before)
	}

	t.Log("A new pod and a reboot need no registry.")
	n.kubectl("delete", "pod", pod)
	n.runs("1")
	n.reboot()
	n.upWith(n.mirror)
	n.runs("1")
	if got := n.requests.Load(); got != 0 {
		t.Errorf("the registry got %d requests", got)
	}

	t.Log("A missing image is pulled by its digest.")
	n.loseImage("1")
	n.runs("1")
}

func TestPinnedTagIsUpdated(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	n.publish("1")
	n.upWith(n.mirror)
	n.writeWeb("Always", "first")
	n.runs("1")
	n.update(true, 0)

	t.Log("kubectl rollout restart resolves the tag.")
	n.publish("2")
	n.kubectl("rollout", "restart", "deployment/web")
	n.runs("2")

	t.Log("So does an update, whose dry run pulls nothing.")
	n.publish("3")
	n.update(true, 1)
	if n.hasImage("3") {
		t.Error("the dry run has pulled the image")
	}
	n.update(false, 1)
	n.runs("3")

	t.Log("A restart during an outage does not return to an older image.")
	n.status.Store(http.StatusServiceUnavailable)
	n.kubectl("rollout", "restart", "deployment/web")
	n.waitForRollouts("deployment/web")
	n.runs("3")
	n.awaitState("Good")

	t.Log("A restart that cannot pull is rolled back.")
	n.status.Store(http.StatusNotFound)
	n.kubectl("rollout", "restart", "deployment/web")
	n.awaitState("RolledBack")
	n.runs("3")
}

func TestPinnedArchive(t *testing.T) {
	t.Parallel()
	n := newPinnedNode(t)
	n.status.Store(http.StatusServiceUnavailable)
	n.upWith(n.mirror)
	n.dropImage("app.tar", n.build("1"))
	n.writeWeb("IfNotPresent", "first")
	n.runs("1")

	t.Log("A changed archive is a revision, even if the agent was down.")
	n.stopAgent()
	n.dropImage("app.tar", n.buildLegacy("2"))
	n.upWith(n.mirror)
	n.runs("2")
	n.dropImage("app.tar", n.build("3"))
	n.runs("3")
	n.update(true, 0)

	t.Log("Garbage collection retains the last good image, which has lost its name.")
	n.stopAgent()
	n.upWith("  imageGCHighThresholdPercent: 1\n  imageGCLowThresholdPercent: 0\n" + n.mirror)
	n.awaitRemoval("1")
	if _, err := n.client().RollBackApplication(t.Context(), "web", 0); err != nil {
		t.Fatal(err)
	}
	n.runs("2")

	t.Log("The tag replaces an image that is lost.")
	n.loseImage("2")
	n.hasEvent(n.runs("3"), "PinnedImageLost")
}
