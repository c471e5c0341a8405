package clusternode

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	defaults "github.com/holdfast-dev/holdfast/internal/kubelet/kubeletconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// uidOf134 stands for a UID that the kubelet of another minor version has computed.
const uidOf134 = "0123456789abcdef0123456789abcdef"

// An upstreamNode has the directories that an upstream kubelet leaves.
type upstreamNode struct {
	Config
	t *testing.T
}

func newUpstreamNode(t *testing.T) *upstreamNode {
	k := defaults.Default()
	k.StaticPodPath, k.PodLogsDir = t.TempDir(), t.TempDir()
	n := &upstreamNode{Config{Kubelet: &k, Root: t.TempDir(), Name: "n", Log: slog.New(slog.DiscardHandler)}, t}
	testkit.Must(t, os.WriteFile(filepath.Join(n.Root, "memory_manager_state"), nil, 0o600))
	n.run("api-pod", "11111111-2222-3333-4444-555555555555")
	return n
}

func (n *upstreamNode) run(name string, uid types.UID) {
	testkit.Must(n.t, os.MkdirAll(filepath.Join(n.Root, "pods", string(uid)), 0o755))
	testkit.Must(n.t, os.MkdirAll(filepath.Join(n.Kubelet.PodLogsDir, "default_"+name+"_"+string(uid)), 0o755))
}

// uid returns the UID that the upstream kubelet of this version gives the first pod of a manifest.
func (n *upstreamNode) uid(text, source, location string) types.UID {
	uids, err := staticpod.UpstreamUIDs(manifest.New().Lenient().Parse("", []byte(text)).Documents[0].AsDecoded(), n.Name, source, location)
	testkit.Must(n.t, err)
	return uids[0]
}

// wantLines checks the beginning of each line of the report. Those of unaffected pods are complete.
func (n *upstreamNode) wantLines(unaffected []string, findings ...string) {
	n.t.Helper()
	got, err := n.CheckHandover(n.t.Context())
	testkit.Must(n.t, err)
	if !slices.Equal(got.Unaffected, unaffected) || !slices.EqualFunc(got.Findings, findings, strings.HasPrefix) {
		n.t.Errorf("got %q and the findings %q, want %q and %q", got.Unaffected, got.Findings, unaffected, findings)
	}
	if _, err := os.Stat(filepath.Join(n.Root, stateDir)); err == nil {
		n.t.Error("the check has written state")
	}
}

func TestCheckStaticPods(t *testing.T) {
	web := podManifest("web", "priorityClassName: system-node-critical,")
	withUID := strings.Replace(web, "name: web", "name: web, uid: own-uid", 1)
	stays := []string{"static pod default/web-n stays"}
	const stops = "static pod default/web-n STOPS: "
	for name, test := range map[string]struct {
		file, text string
		uid        types.UID // of the running pod; by default, that of this version
		flag       string    // the value of --static-pod-files
		unaffected []string
		findings   []string
	}{
		"the same version": {file: "web.yaml", text: web, unaffected: stays},
		"named as by kOps": {file: "web.manifest", text: web, unaffected: stays},
		"an explicit UID":  {file: "web.yaml", text: withUID, uid: "own-uid", unaffected: stays},
		"not critical": {
			file: "web.yaml", text: podManifest("web", ""),
			unaffected: []string{"static pod default/web-n stays; without a system priority class, it can be evicted under resource pressure"},
		},
		"another version": {file: "web.yaml", text: web, uid: uidOf134, findings: []string{"static pod default/web-n restarts once"}},
		"a second document": {
			file: "web.yaml", text: web + "---\n" + podManifest("db", ""),
			unaffected: stays, findings: []string{"static pod default/db-n starts: web.yaml:6"},
		},
		"an unknown field":         {file: "web.yaml", text: web + "colour: red\n", unaffected: stays},
		"a repeated key":           {file: "web.yaml", text: web + "kind: Pod\n", unaffected: stays},
		"the name of another node": {file: "web.yaml", text: strings.Replace(web, "spec: {", "spec: {nodeName: other, ", 1), unaffected: stays},
		"a malformed image": {
			file: "web.yaml", text: strings.Replace(web, "image: i", "image: I", 1), findings: []string{stops + "its manifest would be rejected: web.yaml:4"},
		},
		"a private tag": {file: "web.yaml", text: strings.Replace(web, "image: i", "image: !x i", 1), unaffected: stays},
		"a status":      {file: "web.yaml", text: web + "status: {phase: Running}\n", unaffected: stays},
		"a wrong type and an explicit UID": {
			file: "web.yaml", text: withUID + "status: 1\n", uid: "own-uid", findings: []string{stops + "its manifest would be rejected"},
		},
		"a reference to the API": {file: "web.yaml", text: podManifest("web", "serviceAccountName: web,"), findings: []string{stops + "its manifest would be rejected"}},
		"a syntax error":         {file: "web.yaml", text: "{[\n", uid: uidOf134, findings: []string{stops + "no valid manifest", "a manifest would be rejected: web.yaml"}},
		"a backup's name":        {file: "web.yaml.bak", text: web, findings: []string{stops + "its manifest web.yaml.bak has the name of a backup"}},
		"a dated name":           {file: "web.yaml.2027", text: web, findings: []string{stops + "its manifest web.yaml.2027 has the name of a backup"}},
		"only by extension":      {file: "web.manifest", text: web, flag: FilesByExtension, findings: []string{stops + "its manifest web.manifest does not end in"}},
		"a relative hostPath": {
			file: "web.yaml", text: podManifest("web", "volumes: [{name: v, hostPath: {path: data}}], initContainers: [{name: i, image: i, volumeMounts: [{name: v, mountPath: /v}]}],"),
			findings: []string{stops + "its manifest would be rejected"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newUpstreamNode(t)
			path := filepath.Join(n.Kubelet.StaticPodPath, test.file)
			testkit.Must(t, os.WriteFile(path, []byte(test.text), 0o644))
			if test.uid == "" {
				test.uid = n.uid(test.text, staticpod.SourceFile, path)
			}
			n.run("web-n", test.uid)
			n.StaticPodFiles = test.flag
			n.wantLines(test.unaffected, test.findings...)
		})
	}
}

// The upstream kubelet runs the pod of the last file in alphabetical order.
func TestCheckCopiesOfAManifest(t *testing.T) {
	const restarts = "static pod default/web-n restarts once: Holdfast uses web.yaml, but the kubelet may have started it from "
	const rejected = "a manifest would be rejected: "
	for other, want := range map[string]struct{ unaffected, findings []string }{
		"web-old.yaml": {[]string{"static pod default/web-n stays"}, []string{rejected + "web-old.yaml"}},
		"web.yaml.1":   {nil, []string{restarts + "web.yaml.1.", rejected + "web.yaml.1"}},
		"web.yaml.bak": {nil, []string{restarts + "web.yaml.bak."}},
	} {
		n := newUpstreamNode(t)
		files := map[string]string{"web.yaml": podManifest("web", "priorityClassName: system-node-critical,"), other: podManifest("web", "")}
		for file, text := range files {
			testkit.Must(t, os.WriteFile(filepath.Join(n.Kubelet.StaticPodPath, file), []byte(text), 0o644))
		}
		last := max("web.yaml", other)
		n.run("web-n", n.uid(files[last], staticpod.SourceFile, filepath.Join(n.Kubelet.StaticPodPath, last)))
		n.wantLines(want.unaffected, want.findings...)
	}
}

func TestCheckSingleFile(t *testing.T) {
	n := newUpstreamNode(t)
	web := podManifest("web", "priorityClassName: system-node-critical,")
	n.Kubelet.StaticPodPath = filepath.Join(n.Kubelet.StaticPodPath, "pod.old")
	testkit.Must(t, os.WriteFile(n.Kubelet.StaticPodPath, []byte(web), 0o644))
	n.run("web-n", n.uid(web, staticpod.SourceFile, n.Kubelet.StaticPodPath))
	n.wantLines([]string{"static pod default/web-n stays"})
}

func TestCheckStaticPodURL(t *testing.T) {
	web := podManifest("web", "priorityClassName: system-node-critical,")
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/pods" {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, web)
	}))
	t.Cleanup(server.Close)
	n := newUpstreamNode(t)
	n.Kubelet.StaticPodPath, n.Kubelet.StaticPodURL = "", server.URL+"/pods"
	n.run("web-n", n.uid(web, staticpod.SourceHTTP, n.Kubelet.StaticPodURL))
	n.wantLines([]string{"static pod default/web-n stays"})

	n.Kubelet.StaticPodURL = server.URL + "/missing"
	n.wantLines(nil, "static pod default/web-n STOPS", "a manifest would be rejected: "+server.URL)
}
