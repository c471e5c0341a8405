//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestHostDirectoriesInARestrictedNamespace has the same template in the owner's static pod, and in a Deployment
// that was created through the API.
func TestHostDirectoriesInARestrictedNamespace(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	const template = `metadata: {name: files, labels: {app: files}, annotations: {backup.holdfast.dev/v: live}},
 spec: {terminationGracePeriodSeconds: 1, volumes: [{name: v, hostPath: {path: %s}}],
  containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: v, mountPath: /v}]}]}`
	repo, own, private := newRepository(t), t.TempDir(), t.TempDir()
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.mustShell("touch " + own + "/note " + private + "/note")
	n.write("files.yaml", fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, "+template+"}", own))
	n.running("files-edge-1")
	n.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=baseline")
	n.mustShell(fmt.Sprintf(`holdfast kubectl create -f - <<EOF
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: user}, spec: {replicas: 0, selector: {matchLabels: {app: files}}, template: {`+template+`}}}
EOF`, private))

	n.wantOutput(n.holdfast("backup", "--now"), "Warning: Deployment default/user")
	if snapshots := n.holdfast("restic", "snapshots"); !strings.Contains(snapshots, "/host"+own) || strings.Contains(snapshots, private) {
		t.Errorf("want a backup of %s, and none of %s:\n%s", own, private, snapshots)
	}
	n.eventually("the ignored annotation is reported", func() error {
		status, _ := n.try("status")
		return containsAll(status, "Deployment default/user: "+private+": backups ignore")
	})
}
