//go:build full

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// TestAdoptedObjectsStayAsTheyAre removes the files of a Deployment and a release that existed before them.
func TestAdoptedObjectsStayAsTheyAre(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	notes := func(container string) string {
		return demoWorkload("Deployment", "notes", "", demoImage, "serve", container, "")
	}
	n.kubectlIn(notes(""), "apply", "--filename=-")
	n.write("notes.yaml", notes("envFrom: [{secretRef: {name: login, optional: true}}]")+
		"---\n{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {PASSWORD: example}}\n"+
		"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: unused}}\n")

	source := t.TempDir()
	writeFile(t, source+"/Chart.yaml", "{apiVersion: v2, name: app, version: 1.0.0}")
	archive := n.packageChart(source)
	n.holdfast("helm", "install", "shop", archive)
	n.write("shop.yaml", n.inlineChart("shop", configMap("shop", "a: b")))
	n.awaitOutput("kubectl get configmap shop -o name", "configmap/shop")
	before := n.waitForApp("notes", "login")

	next := t.TempDir()
	writeFile(t, next+"/other.yaml", configMap("other", "a: b"))
	n.write("other.yaml", configMap("other", "a: b"))
	diff, _ := n.try("diff", "--whole", next)
	n.wantOutput(diff, "it stays as it is and keeps running", "it is kept while Deployment default/notes uses it", "release default/shop stays as it is")
	if strings.Contains(diff, "pods stop") {
		t.Errorf("diff says that pods stop:\n%s", diff)
	}

	n.remove("notes.yaml")
	n.awaitReleased("deployment/notes")
	n.awaitOutput("kubectl get configmap unused", "NotFound")
	n.kubectl("get", "secret", "login")
	if got := n.waitForApp("notes", "login"); got != before {
		t.Errorf("the removal of the file has replaced a container: got %s, want %s", got, before)
	}

	_, command, _ := strings.Cut(diff, "keeps running")
	command, _, _ = strings.Cut(command, "\n")
	n.mustShell(remedyScript(t, health.Problem{Hint: shellword.Remedy(command)}))
	n.awaitOutput("kubectl get secret login", "NotFound")
}

// TestPruningWarnings covers what status and diff say before an edit of the manifest directory costs something.
func TestPruningWarnings(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const app = `{apiVersion: v1, kind: Pod, metadata: {name: app, namespace: shop}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: v, mountPath: /data}]}]}}
`
	n.kubectl("create", "namespace", "shop")
	n.kubectlIn("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
		"create", "--validate=false", "-f", "-")
	n.write("app.yaml", app)
	n.awaitOutput("kubectl -n shop get pod app-edge-1", "Running")

	// git has taken the file away, and has not finished.
	marker := filepath.Join(n.root, "manifests", ".git", "rebase-merge")
	if err := os.MkdirAll(marker, 0o755); err != nil {
		t.Fatal(err)
	}
	n.remove("app.yaml")
	n.awaitOutput("status -o json", "GitInProgress", "git rebase --abort")
	n.write("app.yaml", app)
	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	n.eventually("the warning ends", func() error {
		if out, _ := n.try("status", "-o", "json"); strings.Contains(out, "GitInProgress") {
			return errors.New(out)
		}
		return nil
	})

	// The namespace waits for the static pod, whose next edit would erase the data.
	n.kubectl("delete", "namespace", "shop", "--wait=false")
	n.awaitOutput("status -o json", "ClaimDeleting", "its data is deleted as soon as its pod stops")
	edited := filepath.Join(t.TempDir(), "app.yaml")
	if err := os.WriteFile(edited, []byte(strings.Replace(app, "[serve]", "[sleep, forever]", 1)), 0o644); err != nil {
		t.Fatal(err)
	}
	n.awaitOutput("diff "+edited, "claim shop/data is being deleted", "data is erased by 1 change")
	n.remove("app.yaml")
	n.awaitOutput("kubectl get namespace shop", "NotFound")
}
