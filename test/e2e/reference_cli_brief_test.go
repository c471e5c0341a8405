//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	screenLines      = 24
	manyApplications = 30
)

// ordinaryApp has a Deployment, a Service, a ConfigMap and a claim, a directory of which is excluded from backups. It has
// no trial, which would take a minute.
func ordinaryApp(name string) string {
	workload := demoWorkload("Deployment", name, "", demoImage, "serve",
		"envFrom: [{configMapRef: {name: "+name+"}}], volumeMounts: [{name: d, mountPath: /d}]",
		"volumes: [{name: d, persistentVolumeClaim: {claimName: "+name+"}}]")
	return annotated(workload, `holdfast.dev/wait: "false"`) + fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[1]s, annotations: {holdfast.dev/backup-exclude: cache}},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: %[1]s}, data: {SETTING: old}}
---
{apiVersion: v1, kind: Service, metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{port: 80, targetPort: 8080}]}}
`, name)
}

// TestCommandsAreBrief runs an owner's commands on a node with many applications. Each must succeed, and print one screen
// at most. It omits the commands whose job is to list, such as logs, top, disks, "status --past" and kubectl.
func TestCommandsAreBrief(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	n := newIsolatedHost(t).startNode(t, newRepository(t).settings(""))
	dir := t.TempDir()
	testkit.Must(t, os.Mkdir(filepath.Join(dir, "apps"), 0o755))
	var claims []string
	for i := range manyApplications {
		name := fmt.Sprintf("app%02d", i)
		claims = append(claims, "default/"+name)
		writeFile(t, filepath.Join(dir, "apps", name+".yaml"), ordinaryApp(name))
	}

	do := func(script string) string {
		t.Helper()
		return n.mustShell("cd " + dir + "\n" + script)
	}
	brief := func(args string) string {
		t.Helper()
		out := do("holdfast " + args)
		t.Logf("holdfast %s\n%s", args, out)
		if lines := strings.Count(out, "\n"); lines > screenLines {
			t.Errorf("holdfast %s prints %d lines, want at most %d", args, lines, screenLines)
		}
		return out
	}
	each := func(commands ...string) {
		t.Helper()
		for _, args := range commands {
			brief(args)
		}
	}

	brief("check apps")
	do("cp apps/* $HOLDFAST_ROOT_DIR/manifests")
	brief("wait")
	do("holdfast kubectl wait deployment --all --for condition=Available --timeout 10m")
	do("for data in $HOLDFAST_ROOT_DIR/volumes/pvc-*/data; do mkdir $data/cache; echo text | tee $data/note >$data/cache/file; done")

	// Whatever a backup omits is named, however many claims that concerns.
	for _, args := range []string{"backup --now", "backup --volumes node.tar.zst", "backup-file verify node.tar.zst", "backup state.tar.gz"} {
		n.wantOutput(brief(args), claims...)
	}
	if wide := do("holdfast backup-file verify -o wide node.tar.zst"); strings.Count(wide, "cache in claim ") != manyApplications {
		t.Errorf("the wide format does not list each omission:\n%s", wide)
	}

	each("status", "status app00", "history app00", "sources", "diff --whole apps", "doctor", "version", "update",
		"image prune", "metrics status", "encryption status", "backup list", "snapshots",
		"kubeconfig --user anna --namespace team --server 127.0.0.1 --file anna.kubeconfig",
		"pause app00", "resume app00", "stop app00", "start app00", "restart app01", "wait app01",
		"restore --latest --application app02 --overwrite", "restore --undo --application app02",
		"export exported", "down",
		"restore --dry-run --overwrite node.tar.zst", "restore --keep-volumes node.tar.zst", "restore --overwrite --yes node.tar.zst",
		"uninstall --yes")
}
