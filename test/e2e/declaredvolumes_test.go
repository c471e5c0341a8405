//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/faults/faultpoint"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestClaimWinsOverImageVolume runs an image that declares a VOLUME below the mount of its claim.
func TestClaimWinsOverImageVolume(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	n := newIsolatedHost(t).startNode(t)
	n.holdfast("image", "load", databaseImage(t))
	n.write("app.yaml", strings.Replace(claimAndPod("app", "10Mi", ""), "holdfast.local/demo", "holdfast.local/db", 1))
	n.running(appPod)

	n.demo(appPod, "write", "/data/tables/note", "precious")
	tables := filepath.Join(n.disk("default/app", lifecycle.StateBound).Path, "tables")
	n.wantOutput(n.mustShell("cd "+tables+"; cat note; stat -c %u:%g ."), "precious", "999:998")
}

// TestMistypedMountPath mistypes a mountPath of an image with a VOLUME there, and of one without.
func TestMistypedMountPath(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.holdfast("image", "load", databaseImage(t))
	dir := t.TempDir()
	writeFile(t, dir+"/note", "precious")
	write := func(path string) {
		for name, image := range map[string]string{"db": "holdfast.local/db:latest", "web": demoImage} {
			n.write(name+".yaml", demoWorkload("Deployment", name, "", image, "serve", "volumeMounts: [{name: data, mountPath: "+path+"}]", hostData(dir)))
		}
	}
	write("/data/tables")
	n.waitForApp("db")
	n.waitForApp("web")

	write("/data/tabels")
	n.awaitState("db", "Held", "no volume at /data/tables")
	n.waitForApp("web", "/data/tabels")
	n.awaitProblem(health.DataLeftBehind, "web")

	write("/data/tables")
	n.awaitEnd(health.DataLeftBehind, "web")
}

// TestHiddenDataHoldsChanges starts a container while the runtime does not report its image's VOLUME, which therefore
// hides a part of the claim. The agent then starts with an edit pending.
func TestHiddenDataHoldsChanges(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root")
	hostDir := t.TempDir() // removed only after the node, which would create it again
	n := startNode(t).behindProxy()
	n.holdfast("image", "load", databaseImage(t))
	n.proxy.Set(func(c faultpoint.Call) faultpoint.Fault {
		const verbose = "\x10\x01" // the last field of an ImageStatusRequest
		return faultpoint.Fault{Empty: c.Verb == "ImageStatus" && strings.HasSuffix(c.Request, verbose)}
	})
	app := strings.Replace(fmt.Sprintf(vault, "edit: first", hostDir), `demo:latest"`, `db:latest", securityContext: {runAsUser: 0}`, 1)
	n.write("vault.yaml", app)
	n.waitForApp("vault")
	n.kubectl("exec", "deployment/vault", "--", "/demo", "write", "/data/tables/note", "precious")

	n.stopAgent()
	n.proxy.Set(func(faultpoint.Call) faultpoint.Fault { return faultpoint.Fault{} })
	n.write("vault.yaml", strings.Replace(app, "edit: first", "edit: second", 1))
	n.up()

	n.awaitState("vault", "Held", "would erase /data/tables")
	n.fails("holdfast stop vault", "would erase /data/tables")
	n.followRemedy(health.VolumeHidden, "")
	n.holdfast("restart", "vault")
	n.eventually("the edit is applied", func() error { return containsAll(n.kubectl("get", "pods", "-o", "yaml"), "edit: second") })
	n.mustShell("grep precious " + n.disk("default/vault", lifecycle.StateBound).Path + "/tables/note")
	n.awaitEnd(health.VolumeHidden, "")
}

// databaseImage returns the archive of an image that declares the VOLUME /data/tables.
func databaseImage(t *testing.T) string {
	t.Helper()
	var archive strings.Builder
	_, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{"holdfast.local/db:latest"}, Entrypoint: []string{"/demo"}, User: "db", Volumes: []string{"/data/tables"},
		Files: map[string]ociimage.File{
			"/demo":       {Mode: 0o755, Content: readBytes(t, filepath.Join(testenv.RuntimeDir(t), "demo"))},
			"/etc/passwd": {Mode: 0o644, Content: []byte("db:x:999:998::/:/demo\n")},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "db.tar")
	writeFile(t, file, archive.String())
	return file
}
