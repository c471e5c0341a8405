//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestHarmlessChangesOfData does what the protections of data must let through. HOLDFAST_BINARY may be that of 0.12.0.
func TestHarmlessChangesOfData(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	for _, name := range []string{"first", "library", "other-library"} {
		testkit.WriteFile(t, dir+"/"+name+"/note", "precious")
	}
	write := func(name, mount, sub string) {
		n.write(name+".yaml", atOnce(demoWorkload("Deployment", name, "", demoImage, "serve", "volumeMounts: [{name: data, "+mount+"}]", hostData(dir+sub))))
		n.waitForApp(name, dir+sub)
	}

	n.subtest("the same files at another path", func(*testing.T) {
		write("db", "mountPath: /date", "/first")
		write("db", "mountPath: /data", "/first")
		n.awaitNote("default", "db")
	})
	n.subtest("a complete copy", func(*testing.T) {
		n.holdfast("stop", "db")
		n.write("db.yaml", atOnce(demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(dir+"/second"))))
		n.mustShell(fmt.Sprintf("cp -r %s/first %[1]s/second; holdfast start db", dir))
		n.waitForApp("db", dir+"/second")
	})
	n.subtest("a reader gets other files", func(*testing.T) {
		testkit.WriteFile(t, dir+"/library/only-here", "text")
		write("reader", "mountPath: /data, readOnly: true", "/library")
		write("reader", "mountPath: /data, readOnly: true", "/other-library")
	})
	n.subtest("a static pod keeps its directory", func(*testing.T) {
		for _, value := range []string{"before", "after"} {
			n.write("static.yaml", demoPod("static", "serve", "    env: [{name: V, value: "+value+"}]\n    "+mountsData+"\n  "+hostData(dir+"/first")+"\n"))
			n.awaitOutput("kubectl exec static-edge-1 -- /demo env V", value)
		}
	})

	n.subtest("a VOLUME for a cache", func(t *testing.T) {
		n.holdfast("image", "load", imageWithVolume(t, "/app/cache"))
		for _, value := range []string{"before", "after"} {
			container := "securityContext: {runAsUser: 0}, env: [{name: V, value: " + value + "}]"
			n.write("cache.yaml", atOnce(demoWorkload("Deployment", "cache", "", "holdfast.local/db:latest", "serve", container, "")))
			n.waitForApp("cache", "Value:"+value)
			n.demo("deployment/cache", "write", "/app/cache/page", strings.Repeat("x", 100<<10))
		}
		n.holdfast("stop", "cache")
	})

	n.subtest("claims are deleted", func(*testing.T) {
		const retention = "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, "
		set := func(replicas int) string {
			return atOnce(demoWorkload("StatefulSet", "set", fmt.Sprintf("replicas: %d, %s%s", replicas, retention, claimedData), demoImage, "serve", mountsData, ""))
		}
		n.write("set.yaml", set(2))
		n.running("set-1")
		n.write("set.yaml", set(1))
		n.awaitAbsent("pvc/data-set-1")

		n.holdfast("stop", "set")
		n.kubectl("delete", "pvc", "data-set-0")

		n.kubectl("create", "namespace", "shop")
		shop := demoWorkload("Deployment", "shop", "", demoImage, "serve", mountsData, mountsClaim("shop")) + claimOf("shop", "1Mi")
		n.write("shop.yaml", strings.ReplaceAll(shop, "name: shop", "name: shop, namespace: shop"))
		n.awaitOutput("kubectl -n shop get pods", "Running")
		n.kubectl("delete", "namespace", "shop", "--timeout="+waitTimeout.String())
	})
}
