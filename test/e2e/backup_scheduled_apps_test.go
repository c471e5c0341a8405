//go:build full

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// vault is an application with a claim and a bind mount. Its verbs are the pod's annotations and the directory.
const vault = `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: vault, annotations: {holdfast.dev/backup-exclude: "cache, thumbs"}},
 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 50Mi}}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: vault}, spec: {replicas: 1, strategy: {type: Recreate}, selector: {matchLabels: {app: vault}},
 template: {metadata: {labels: {app: vault}, annotations: {%s}}, spec: {terminationGracePeriodSeconds: 1,
  volumes: [{name: db, persistentVolumeClaim: {claimName: vault}}, {name: files, hostPath: {path: %s}}],
  containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: db, mountPath: /data}, {name: files, mountPath: /files}]}]}}}}
`

// TestApplicationData backs up all data of one application, and restores it while another serves.
func TestApplicationData(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, files := newRepository(t), t.TempDir()
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.write("other.yaml", demoPod("other", "serve", ""))
	n.write("vault.yaml", fmt.Sprintf(vault, "", files))
	n.running("other-edge-1")
	otherID := func() string {
		return n.kubectl("get", "pod", "other-edge-1", "-o", "jsonpath={.status.containerStatuses[0].containerID}")
	}
	other := otherID()
	data := n.disk("default/vault", lifecycle.StateBound).Path
	setNotes := func(text string) { n.mustShell("echo " + text + " | tee " + data + "/note " + files + "/note") }
	setNotes("good")
	n.mustShell("cd " + data + "; mkdir cache; echo x >cache/page; head -c 3M /dev/urandom >photo; ln photo twin")

	n.wantOutput(n.holdfast("backup", "--now", "-o", "wide"), "Skipped: cache in claim default/vault", "default/vault, "+files+": its pods are frozen")
	n.wantBackupProblems()

	n.subtest("the application is restored", func(*testing.T) {
		setNotes("bad")
		n.fails("holdfast restore --latest --application tyop", "no application")
		n.wantOutput(n.holdfast("restore", "--latest", "--application", "vault", "--overwrite"), "stopping application vault", "starting application vault")
		n.readsNote("deployment/vault", "good")
		n.mustShell("grep good " + files + "/note; grep x " + data + "/cache/page")
	})
	n.subtest("what is readable is restored", func(*testing.T) {
		setNotes("bad")
		flipBit(n.t, strings.TrimSpace(n.mustShell("find "+repo.dir+"/data -type f -printf '%s %p\\n' | sort -n | tail -n 1 | cut -d' ' -f2")))
		if out, err := n.try("restore", "--latest", "--claim", "vault", "--overwrite"); err == nil || strings.Contains(out, "stopping") || !strings.Contains(out, "--partial") {
			n.t.Errorf("got %v, want a failure that stops nothing:\n%s", err, out)
		}
		n.wantBackupProblems(health.BackupCheckFailed)
		out, err := n.try("restore", "--latest", "--claim", "vault", "--overwrite", "--partial")
		if err == nil || !strings.Contains(out, `default/vault: "/photo"`) || strings.Contains(out, `"/note"`) {
			n.t.Errorf("got %v, want a failure that names the photo and not the note:\n%s", err, out)
		}
		n.mustShell("cd " + data + "; ls -l; grep good note; test ! -e photo; test ! -e twin")
		n.readsNote("deployment/vault", "good")
	})
	if otherID() != other {
		t.Error("the other application was restarted")
	}
}

// TestHostDirectories has one host directory inside another. Their application is stopped before the first backup.
func TestHostDirectories(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, outer := newRepository(t), t.TempDir()
	inner := outer + "/apps/db"
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.mustShell("mkdir -p " + inner)
	setNotes := func(text string) { n.mustShell("echo " + text + " | tee " + outer + "/note " + inner + "/note") }
	setNotes("old")
	app := fmt.Sprintf(vault, "backup.holdfast.dev/files: live, backup.holdfast.dev/db: consistent", outer)
	n.write("vault.yaml", strings.Replace(app, "persistentVolumeClaim: {claimName: vault}", "hostPath: {path: "+inner+"/}", 1))
	n.readsNote("deployment/vault", "old")
	n.holdfast("stop", "vault")
	setNotes("good")
	n.holdfast("backup", "--now")

	setNotes("bad")
	n.wantOutput(n.holdfast("restore", "--latest", "--application", "vault", "--overwrite"), outer+": its former data", inner+": its former data")
	n.mustShell("grep good " + outer + "/note && grep good " + inner + "/note")

	n.holdfast("down")
	n.holdfast("backup", "--now")
	n.mustShell("rm -r " + outer)
	n.wantOutput(n.holdfast("restore", "--latest", "--overwrite", "-o", "wide"), inner+": restoring its data")
	n.mustShell("grep good " + outer + "/note && grep good " + inner + "/note")

	setNotes("survivor")
	out := n.holdfast("restore", "--latest", "--overwrite")
	n.mustShell("grep good " + outer + "/note && grep good " + inner + "/note")
	n.mustShell(printedCommand(t, out, "To bring their former files back, run: "))
	n.mustShell("grep survivor " + outer + "/note && grep survivor " + inner + "/note")
	n.holdfast("restore", "--latest", "--overwrite", "--exclude-claim", inner)
	n.mustShell("grep good " + outer + "/note && grep survivor " + inner + "/note")

	setNotes("survivor")
	// The snapshots have other IDs in a copy of the repository.
	out = n.mustShell(fmt.Sprintf(`export RESTIC_FROM_REPOSITORY=%[1]s RESTIC_FROM_PASSWORD_FILE=%[2]s
		holdfast restic --repo %[1]s.copy init --copy-chunker-params; holdfast restic --repo %[1]s.copy copy
		holdfast restore --keep-volumes --repository %[1]s.copy --password-file %[2]s`, repo.dir, repo.passwordFile))
	n.mustShell("grep survivor " + outer + "/note && grep survivor " + inner + "/note")
	n.mustShell("cd " + t.TempDir() + "; " + printedCommand(t, out, "To copy its files elsewhere: ") + "; grep good DIR/note")
	n.mustShell(printedCommand(t, out, "To restore it: ") + "; grep good " + outer + "/note; grep survivor " + inner + "/note")
}

// TestNodeRestoreErasesNoHostDirectory restores a node whose host directory does not fit its disk twice.
func TestNodeRestoreErasesNoHostDirectory(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, disk := newRepository(t), newRepository(t).disk
	n := newIsolatedHost(t).startNode(t, repo.settings("hostPaths: ["+disk+"/dir]"))
	n.mustShell("cd " + disk + "; mkdir dir; echo good >dir/note; holdfast backup --now; holdfast down; echo survivor >dir/note")
	n.mustShell("cd " + disk + "; fallocate -l $(($(df -k --output=avail . | tail -n 1) - 1024))K filler")

	out := n.holdfast("restore", "--latest", "--overwrite")
	n.wantOutput(out, "would have to be erased")
	n.mustShell("grep survivor " + disk + "/dir/note")
	n.fails(printedCommand(t, out, "To restore it: "), "give --yes")
	n.wantOutput(n.mustShell("grep survivor "+disk+"/dir/note; "+printedCommand(t, out, "To restore it: ")+" --yes; grep good "+disk+"/dir/note"), "ERASE")
}

// TestSlowUploadDelaysOnlyItself has a claim whose upload would take an hour.
func TestSlowUploadDelaysOnlyItself(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, strings.Replace(repo.settings("uploadLimit: 50Ki"), "8760h", "20s", 1))
	n.createClaim("photos", "")
	n.mustShell("cd " + t.TempDir() + "; head -c 180M /dev/urandom >photo; tar -c . | holdfast volume import photos")
	n.write("app.yaml", claimAndPod("app", "10Mi", ""))
	note := filepath.Join(n.disk("default/app", lifecycle.StateBound).Path, "note")

	for _, text := range []string{"first", "second"} {
		writeFile(t, note, text)
		written := time.Now()
		n.eventually("the small claim is backed up", func() error {
			if volumes := n.report().Backups.Volumes; !volumes[0].Last.After(written) {
				return fmt.Errorf("the last backups are %v", volumes)
			}
			return nil
		})
	}
	root := t.TempDir()
	n.mustShell(holdfastBin + " --root-dir " + root + " restore --new-identity " + strings.Join(repo.flags(), " ") + "; grep second " + root + "/volumes/*_app/data/note")
}

// TestRestoreDuringUpload restores an application while restic, which sees the mounts of all pods, uploads its claim.
func TestRestoreDuringUpload(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, repo.settings("uploadLimit: 50Ki"))
	n.write("vault.yaml", fmt.Sprintf(vault, "", t.TempDir()))
	data := n.disk("default/vault", lifecycle.StateBound).Path
	n.mustShell("cd " + data + "; echo good >note; holdfast backup --now; echo bad >note; head -c 30M /dev/urandom >film")
	n.readsNote("deployment/vault", "bad")

	startUpload(n, repo)
	n.holdfast("restore", "--latest", "--application", "vault", "--overwrite")
	n.readsNote("deployment/vault", "good")
}

// startUpload starts "holdfast backup --now", and returns once it is uploading.
func startUpload(n *node, repo repository) *exec.Cmd {
	n.t.Helper()
	upload := exec.CommandContext(n.t.Context(), holdfastBin, "--root-dir", n.root, "backup", "--now")
	if err := upload.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = upload.Wait() }) // The end of the test kills it.
	n.eventually("restic writes a pack", func() error { return containsAll(n.mustShell("ls -R "+repo.dir+"/data"), "-tmp-") })
	return upload
}

// TestInterruptedFirstUpload kills the command to which a scheduled backup has left a new claim.
func TestInterruptedFirstUpload(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, repo.settings("uploadLimit: 50Ki"))
	n.holdfast("backup", "--now") // The next scheduled backup is now a year away.
	n.write("app.yaml", claimAndPod("app", "50Mi", ""))
	film := filepath.Join(n.disk("default/app", lifecycle.StateBound).Path, "film")
	n.mustShell("head -c 30M /dev/urandom >" + film)
	hasBackup := func() error {
		if volumes := n.report().Backups.Volumes; volumes[0].Last.IsZero() {
			return fmt.Errorf("the last backups are %v", volumes)
		}
		return nil
	}

	upload := startUpload(n, repo)
	n.holdfast("backup", "--scheduled")
	testkit.Must(t, upload.Process.Kill())
	writeFile(t, film, "short")
	if hasBackup() == nil {
		t.Fatal("the upload has finished before the kill")
	}

	if err := testkit.Poll(3*waitTimeout, hasBackup); err != nil {
		t.Fatalf("the node has not backed up the claim: %v", err)
	}
	n.wantOutput(latestInRepository(n, "film"), "short")
}

// TestCorruptMetadata follows the remedies for a corrupt snapshot file and a corrupt index.
func TestCorruptMetadata(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo := newRepository(t)
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	n.write("vault.yaml", strings.Replace(fmt.Sprintf(vault, "", t.TempDir()), "annotations: {", "annotations: {holdfast.dev/backup: live, ", 1))
	data := n.disk("default/vault", lifecycle.StateBound).Path
	n.mustShell("cd " + data + "; mkdir cache; touch cache/.page thumbs; echo good >note; holdfast backup --now; holdfast backup --now")

	newest := strings.TrimSpace(n.mustShell("ls -t " + repo.dir + "/snapshots/* | sed -n 1p"))
	flipBit(t, newest)
	n.wantOutput(n.holdfast("restore", "--latest", "--claim", "vault", "--overwrite", "--dry-run"), "unreadable file snapshots/"+filepath.Base(newest))
	n.fails("holdfast backup --now --check", "move the file snapshots/"+filepath.Base(newest)[:10])
	n.mustShell("rm " + newest + "; holdfast backup --now")
	if left := n.reported(health.BackupCheckFailed); len(left) > 0 {
		t.Errorf("the error has not ended: %v", left)
	}

	flipBit(t, glob(t, repo.dir+"/index/*")[0])
	const restore = "holdfast restore --latest --claim vault --overwrite"
	n.fails(restore, "repair index --no-cache")
	n.mustShell("cd " + data + "; rm -r cache thumbs; holdfast restic repair index --no-cache; " + restore)
	n.mustShell("cd " + data + "; grep good note; rmdir cache; test ! -e thumbs")
}

// TestRepositoryOfLastRelease continues and copies a repository that the last release writes to as well.
func TestRepositoryOfLastRelease(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	released := releasedBinary(t)
	m := &backupModel{repo: newRepository(t)}
	m.node = newIsolatedHost(t).startNode(t, m.repo.settings(""))
	m.write("app.yaml", claimAndPod("app", "10Mi", ""))
	m.data = m.disk("default/app", lifecycle.StateBound).Path
	m.holdfast("down")

	m.mustShell("cd " + m.data + `; mkdir $'M\xfcller'; echo contract >$'M\xfcller/file'; ` + released + " backup --now")
	m.record()
	m.mustShell("cd " + m.data + `; mv $'M\xfcller' $'M\xf6ller'; ` + released + " backup --now")
	m.backUp()
	m.mustShell(released + " restore --latest --overwrite; " + released + " backup --now") // after a fallback
	m.record()
	m.copy()
	for _, b := range m.backups {
		m.verify(b)
	}
}
