//go:build full

package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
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
	n.wantNothingLeftBehind("web")
}

// TestDataInAnImageVolume runs a database without a volume, and follows the remedy.
func TestDataInAnImageVolume(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.holdfast("image", "load", databaseImage(t))
	workload := func(name, container, volumes string) string {
		return atOnce(demoWorkload("Deployment", name, "", "holdfast.local/db:latest", "serve", container, volumes))
	}
	const root = "securityContext: {runAsUser: 0}"
	const mounts = root + ", volumeMounts: [{name: data, mountPath: /data/tables}]"
	for _, name := range []string{"db", "scratch"} {
		n.write(name+".yaml", workload(name, root, ""))
		n.waitForApp(name)
		n.demo("deployment/"+name, "write", "/data/tables/note", "precious")
		n.demo("deployment/"+name, "write", "/data/tables/table", strings.Repeat("x", 100<<10))
		n.write(name+".yaml", workload(name, root+", env: [{name: A, value: b}]", ""))
		n.awaitState(name, "Held", "would lose its files in /data/tables")
	}
	n.fails("holdfast backup --volumes "+t.TempDir()+"/backup", "/data/tables of Deployment default/db")
	n.fails("holdfast stop db", "/data/tables")
	n.fails("holdfast restart db", "/data/tables")

	n.write("db.yaml", workload("db", mounts, mountsClaim("db"))+claimOf("db", "4Mi"))
	n.repair(health.DataInImageVolume, "db")
	n.waitForApp("db", "ClaimName:db")
	n.awaitOutput("kubectl exec deployment/db -- /demo cat /data/tables/note", "precious")

	n.write("scratch.yaml", workload("scratch", mounts, "volumes: [{name: data, emptyDir: {}}]"))
	n.awaitEnd(health.DataInImageVolume, "scratch")
}

// databaseImage returns the archive of an image that declares the VOLUME /data/tables.
func databaseImage(t *testing.T) string {
	t.Helper()
	return imageWithVolume(t, "/data/tables")
}

func imageWithVolume(t *testing.T, path string) string {
	t.Helper()
	var archive strings.Builder
	_, err := ociimage.Build(&archive, ociimage.Image{
		Refs: []string{"holdfast.local/db:latest"}, Entrypoint: []string{"/demo"}, User: "db", Volumes: []string{path},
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
