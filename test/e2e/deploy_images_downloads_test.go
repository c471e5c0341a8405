//go:build full

package e2e

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/fakes/imageregistry"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestDownloadIsAnOrdinaryState adds an application with a large image to a node with default settings, on a slow line.
func TestDownloadIsAnOrdinaryState(t *testing.T) {
	t.Parallel()
	images := imageregistry.New()
	server := httptest.NewServer(images)
	t.Cleanup(server.Close)
	small, large := server.Listener.Addr().String()+"/small:latest", server.Listener.Addr().String()+"/large:1"
	images.Push(t, "small", "latest", demoArchive(t, small))
	images.Push(t, "large", "1", largeArchive(t, large))
	speedUp := images.SlowDown("large")
	defer speedUp()

	n := startNode(t)
	runJob := func(name string) {
		t.Helper()
		n.kubectl("create", "job", name, "--image", small, "--", "/demo", "echo")
		n.kubectl("wait", "job/"+name, "--for=condition=Complete", "--timeout="+waitTimeout.String())
	}
	editWeb := func(value string) {
		t.Helper()
		n.write("web.yaml", shortestDeployment("web", small, value))
		n.waitForApp("web", "Value:"+value)
	}
	editWeb("one")

	t.Log("The first revision waits for its image, and status and wait show the progress.")
	n.write("photos.yaml", shortestDeployment("photos", large, "one"))
	first := n.awaitDownload("photos")
	n.eventually("status prints the download", func() error {
		return containsAll(strings.Join(strings.Fields(n.holdfast("status")), " "), "photos Checking", "RECEIVED TOTAL RATE "+large+" photos", "i/s")
	})
	n.eventually("wait prints the download", func() error {
		out, _ := n.try("wait", "photos", "--timeout=7s") // It times out.
		return containsAll(out, "Downloading "+large+": ", "no outcome after 7s")
	})

	t.Log("A Job, an edit and a static pod, whose tag must be resolved again, do not wait for it.")
	runJob("dump")
	editWeb("two")
	n.write("static.yaml", fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: static}, spec: {containers: [{name: main, image: %q}]}}", small))
	n.running("static-edge-1")
	if d := n.awaitDownload("photos"); !d.Started.Equal(first.Started) {
		t.Errorf("the other changes have interrupted the download of %v, which began again at %v", first.Started, d.Started)
	}

	t.Log("A second edit and a restart of the agent continue the download.")
	n.write("photos.yaml", shortestDeployment("photos", large, "two"))
	testkit.Until(t, "the second edit pulls", func() bool { return n.awaitDownload("photos").Started.After(first.Started) })
	n.holdfast("restart")
	n.awaitDownload("photos")
	speedUp()
	n.waitForApp("photos", "Value:two")
	if restarts, pulls := images.Restarts("large"), images.Pulls("large"); restarts != 0 || pulls != 1 {
		t.Errorf("got %d blobs that began again and %d counted pulls, want 0 and 1", restarts, pulls)
	}

	t.Log("The present image is used unless the registry rejects it.")
	for _, status := range []int{http.StatusTooManyRequests, http.StatusInternalServerError} {
		images.Fail(status)
		runJob(fmt.Sprint("status-", status))
		editWeb(fmt.Sprint("status-", status))
	}
	for _, status := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound} {
		images.Fail(status)
		name := fmt.Sprint("status-", status)
		n.kubectl("run", name, "--image", small)
		n.eventually(name+" cannot start", func() error {
			return containsAll(n.kubectl("get", "pod", name, "-o", "jsonpath={.status.containerStatuses[0].state}"), "ErrImagePull")
		})
	}
}

// TestHeldEditDownloads publishes the image of an edit only after the edit.
func TestHeldEditDownloads(t *testing.T) {
	t.Parallel()
	images := imageregistry.New()
	server := httptest.NewServer(images)
	t.Cleanup(server.Close)
	large := server.Listener.Addr().String() + "/large:1"
	speedUp := images.SlowDown("large")
	defer speedUp()

	n := startNode(t)
	n.write("web.yaml", shortestDeployment("web", demoImage, "one"))
	n.waitForApp("web")
	n.write("web.yaml", shortestDeployment("web", large, "two"))
	out, _ := n.try("wait", "web") // A held edit is a failure.
	n.wantOutput(out, "web is Held")

	images.Push(t, "large", "1", largeArchive(t, large))
	n.awaitDownload("web")

	t.Log("The applied revision starts and restarts meanwhile.")
	n.holdfast("stop", "web")
	n.holdfast("start", "web")
	n.waitForApp("web", "Value:one")
	n.holdfast("restart", "web")

	t.Log("A first revision withholds no object that another application needs.")
	n.write("photos.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: media}}\n---\n"+shortestDeployment("photos", large, "one"))
	n.awaitDownload("photos")
	n.write("notes.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: notes, namespace: media}}")
	n.awaitOutput("kubectl get configmap -n media", "notes")

	speedUp()
	n.waitForApp("web", "Value:two")
	n.waitForApp("photos")
}

// TestHookImageIsDownloadedFirst installs a chart whose hook has a large image, for which Helm's timeout would not wait.
func TestHookImageIsDownloadedFirst(t *testing.T) {
	t.Parallel()
	images := imageregistry.New()
	server := httptest.NewServer(images)
	t.Cleanup(server.Close)
	large := server.Listener.Addr().String() + "/large:1"
	images.Push(t, "large", "1", largeArchive(t, large))
	speedUp := images.SlowDown("large")
	defer speedUp()

	n := startNode(t)
	hook := fmt.Sprintf(`---
{apiVersion: batch/v1, kind: Job, metadata: {name: setup, annotations: {helm.sh/hook: pre-install}},
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: %q, args: [echo]}]}}}}
`, large)
	n.write("shop.yaml", n.namedChart("shop", "shop", "---\n"+shortestDeployment("shop", demoImage, "one")+hook, ""))
	n.awaitDownload("shop")
	speedUp()
	n.waitForApp("shop")
}
