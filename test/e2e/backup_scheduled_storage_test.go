//go:build full

package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/fakes/restserver"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestScheduledBackupsByFilesystem backs up a claim on each filesystem that is read in a way of its own,
// to a repository that permits no deletion.
func TestScheduledBackupsByFilesystem(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4", "mkfs.xfs", "mkfs.btrfs", "btrfs")
	pools := map[string]string{}
	classes := ""
	for fsType, size := range map[string]int64{"btrfs": 1 << 30, "xfs": 1 << 30, "ext4": 40 << 20} {
		device := testenv.LoopDevice(t, size)
		pools[fsType] = t.TempDir()
		disktest.Mkfs(t, fsType, device)
		disktest.Mount(t, device, pools[fsType], fsType)
		classes += fmt.Sprintf("%s: {hostDir: %s}, ", fsType, pools[fsType])
	}
	disktest.Run(t, "btrfs", "quota", "enable", pools["btrfs"])
	disktest.Run(t, "btrfs", "quota", "rescan", "-w", pools["btrfs"])
	password := filepath.Join(t.TempDir(), "password")
	writeFile(t, password, "correct horse")
	n := newIsolatedHost(t).startNode(t, "disks: {directoryClassMap: {"+classes+"}}", fmt.Sprintf(
		`backups: {repository: "rest:http://127.0.0.1:8000/", passwordFile: %s, schedule: "@every 8760h", retention: {last: 1}}`, password))
	netns("/run/netns/"+n.netns).serveOn(t, "127.0.0.1:8000", &restserver.Server{})
	for name := range pools {
		n.write(name+".yaml", claimAndPod(name, "30Mi", "storageClassName: "+name))
	}
	data := map[string]string{}
	for name := range pools {
		n.running(name + "-edge-1")
		data[name] = n.disk("default/"+name, lifecycle.StateBound).Path
		n.mustShell("cd " + data[name] + "; echo first >note; head -c 1M /dev/urandom >unchanged")
	}
	n.holdfast("backup", "--now")

	want := map[string]string{}
	for _, dir := range data {
		writeFile(t, filepath.Join(dir, "note"), "second")
	}
	n.wantOutput(n.holdfast("backup", "--now", "-o", "wide"), "default/btrfs: reading a btrfs snapshot", "default/xfs: its pods are frozen")

	// The changed files of the small disk do not fit on it twice, and are set aside on another disk.
	n.mustShell("head -c 20M /dev/urandom >" + data["ext4"] + "/large")
	n.kubectl("annotate", "pvc", "xfs", "holdfast.dev/backup=frozen")
	writeFile(t, filepath.Join(data["xfs"], "more"), "third")
	for name, dir := range data {
		want[name] = n.fingerprint(dir)
	}
	n.wantOutput(n.holdfast("backup", "--now", "-o", "wide"), "default/ext4: its pods are frozen while", "default/xfs: its pods are frozen until it is read", "backups.appendOnly")
	n.wantBackupProblems(health.BackupRetentionFailed)

	n.holdfast("down")
	for _, dir := range data {
		n.mustShell("rm " + dir + "/*")
	}
	n.holdfast("restore", "--latest")
	for name, dir := range data {
		if got := n.fingerprint(dir); got != want[name] {
			t.Errorf("%s has\n%s\nwant\n%s", name, got, want[name])
		}
		if left := glob(t, pools[name]+"/.backup-*"); len(left) > 0 {
			t.Errorf("scratch directories are left: %q", left)
		}
	}
	n.up()
}
