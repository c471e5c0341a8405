//go:build full

package e2e

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// diskOwner starts as many images do, by taking over its volumes: a whole disk and the mount point of another.
const diskOwner = `
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk},
 spec: {storageClassName: disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: owner}, spec: {selector: {matchLabels: {app: owner}},
 template: {metadata: {labels: {app: owner}, annotations: {backup.holdfast.dev/host: consistent}},
  spec: {terminationGracePeriodSeconds: 1, securityContext: {fsGroup: 71},
   volumes: [{name: data, persistentVolumeClaim: {claimName: disk}}, {name: host, hostPath: {path: %s}}],
   containers: [{name: c, image: %q, imagePullPolicy: Never, command: [sh, -c, "chown -R 70 /data /host && exec sleep 3600"],
    volumeMounts: [{name: data, mountPath: /data}, {name: host, mountPath: /host}]}]}}}}
`

// TestTrashInsideAVolume restores volumes that are whole filesystems, and so contain their own trash.
func TestTrashInsideAVolume(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, host, disks := newRepository(t), newRepository(t).disk, t.TempDir()
	disktest.Link(t, testenv.LoopDevice(t, 128<<20), filepath.Join(disks, "a"))
	n := newIsolatedHost(t).startNode(t, repo.settings(""), "disks: {storageClassMap: {disk: {hostDir: "+disks+"}}}")
	n.importBusybox()
	n.write("owner.yaml", fmt.Sprintf(diskOwner, host, busyboxImage))
	inPod := func(script string) {
		t.Helper()
		n.eventually("the pod runs "+script, func() error {
			if out, err := n.tryKubectl("", "exec", "deployment/owner", "--", "sh", "-ec", script); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	restore := func() {
		t.Helper()
		inPod("echo friday | tee /data/note /host/note")
		n.holdfast("restore", "--latest", "--application", "owner", "--overwrite")
		inPod("grep monday /data/note; grep monday /host/note")
	}
	inPod("echo monday | tee /data/note /host/note")
	n.holdfast("backup", "--now")

	restore()
	inPod(`chown -R 72 /data /host; test "$(find /data /host -type f | wc -l)" = 2`)
	inPod("rm -rf /data/* /data/.[!.]* /host/* /host/.[!.]* || true")
	n.holdfast("restore", "--undo", "--application", "owner")
	inPod("grep friday /data/note; grep friday /host/note")

	restore()
	n.mustShell("chmod 600 " + host + "/.holdfast-trash/*/note")
	n.fails("holdfast restore --undo --application owner", "has been changed since the restore")
	n.holdfast("restore", "--undo", "--application", "owner", "--partial")
	inPod("grep friday /data/note; grep friday /host/note")

	// The directory that hides the trash disappears from the running pod along with the data.
	var rows []provisionercmd.DiskRow
	testkit.Must(t, json.Unmarshal([]byte(n.holdfast("disks", "-o", "json")), &rows))
	for _, row := range rows {
		if row.State == lifecycle.StateTrash && row.Owner == "default/disk" {
			n.holdfast("disks", "wipe", "--yes", row.Name)
		}
	}
	inPod("test ! -e /data/.holdfast-trash")

	n.wantOutput(n.holdfast("uninstall", "--yes"), "is kept in "+host+"/.holdfast-trash/")
	n.mustShell("grep monday " + host + "/.holdfast-trash/*/note")
}

// TestErasureIsConfirmedOnATerminal imports into a claim whose class has no trash. The archive takes up standard input.
func TestErasureIsConfirmedOnATerminal(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "script")
	n := newIsolatedHost(t).startNode(t, "disks: {directoryClassMap: {local-path: {trashPeriod: 0s}}}")
	n.createClaim("app", "")
	dir := t.TempDir()
	n.mustShell("cd " + dir + "; for day in friday monday; do echo $day >note; tar -czf $day.tar.gz ./note; done; holdfast volume import app <friday.tar.gz")
	inTerminal := func(answer string) string {
		return fmt.Sprintf("echo %s | script -qec 'holdfast volume import --overwrite app <%s/monday.tar.gz' /dev/null", answer, dir)
	}

	n.fails(inTerminal("no"), "was not confirmed")
	n.wantOutput(n.noteOf("app"), "friday")
	n.wantOutput(n.mustShell(inTerminal("yes")), "ERASED", "Type yes")
	n.wantOutput(n.noteOf("app"), "monday")
}
