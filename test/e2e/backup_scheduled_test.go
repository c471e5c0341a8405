//go:build full

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// A repository is a directory for scheduled backups, on a filesystem of its own.
type repository struct{ disk, dir, passwordFile string }

func newRepository(t *testing.T) repository {
	t.Helper()
	r := repository{disk: t.TempDir(), passwordFile: filepath.Join(t.TempDir(), "password")}
	r.dir = filepath.Join(r.disk, "edge")
	device := testenv.LoopDevice(t, 512<<20)
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, r.disk, "ext4")
	writeFile(t, r.passwordFile, "correct horse\n")
	return r
}

// settings returns the section backups. Its schedule leaves all runs but the first to the test.
func (r repository) settings(more string) string {
	return fmt.Sprintf(`backups: {repository: %s, passwordFile: %s, schedule: "@every 8760h", %s}`, r.dir, r.passwordFile, more)
}

func (r repository) flags() []string {
	return []string{"--repository", r.dir, "--password-file", r.passwordFile}
}

// snapshotsOf returns the IDs of the snapshots of a path, the oldest first.
func snapshotsOf(n *node, path string) (ids []string) {
	n.t.Helper()
	var snapshots []struct{ ID string }
	if err := json.Unmarshal([]byte(n.mustShell("holdfast restic snapshots --json --path "+path+" 2>/dev/null")), &snapshots); err != nil {
		n.t.Fatal(err)
	}
	for _, s := range snapshots {
		ids = append(ids, s.ID)
	}
	return ids
}

// latestInRepository returns a file of the claim app, as restic finds it without Holdfast's help.
func latestInRepository(n *node, file string) string {
	n.t.Helper()
	return n.mustShell("holdfast restic dump --quiet --path " + appInRepository + " latest " + appInRepository + "/" + file)
}

const appInRepository = "/holdfast/claims/default/app"

// TestScheduledBackups tests the backups to a repository. Its steps share the node.
func TestScheduledBackups(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, hostDir := newRepository(t), filepath.Join(t.TempDir(), "etc")
	host := newIsolatedHost(t)
	n := host.startNode(t, repo.settings("hostPaths: ["+hostDir+"], retention: {last: 2, hourly: 0, daily: 0, weekly: 0, monthly: 0}"),
		"security: {encryptSecrets: true}")
	n.kubectl("create", "secret", "generic", "token", "--from-literal=value=sesame")
	n.write("app.yaml", claimAndPod("app", "200Mi", ""))
	n.running(appPod)
	data := n.disk("default/app", lifecycle.StateBound).Path
	n.mustShell(`mkdir ` + hostDir + `; echo host >` + hostDir + `/file; cd ` + data + `
		echo original >note; mkdir -p dir/empty; head -c 40M /dev/urandom >dir/bulk; ln dir/bulk twin; ln -s note link; mkfifo fifo
		truncate -s 1G sparse; echo odd >$'\xff[*'; chown 12:34 . note; chmod 4750 dir/bulk; head -c 8192 /dev/zero >mapped`)

	n.subtest("the first backup creates the repository", func(*testing.T) {
		n.wantOutput(n.holdfast("backup", "--now"), "Store a copy of these outside this host", repo.passwordFile, "Backup complete")
		n.wantOutput(n.holdfast("status", "-o", "wide"), "default/app", "consistent", hostDir)
		n.wantBackupProblems()
		if got := latestInRepository(n, "note"); got != "original\n" {
			n.t.Errorf("restic finds %q", got)
		}
		if drafts := snapshotsOf(n, "/holdfast/drafts"+appInRepository); len(drafts) > 0 {
			n.t.Errorf("drafts are left: %v", drafts)
		}
	})
	n.subtest("an unchanged claim is not frozen", func(*testing.T) {
		if out := n.holdfast("backup", "--now"); strings.Contains(out, "frozen") || !strings.Contains(out, "unchanged") {
			n.t.Error(out)
		}
	})
	n.subtest("writes through mmap are found", func(*testing.T) { testMappedWrites(n, filepath.Join(data, "mapped")) })
	n.subtest("failures are reported and lose nothing", func(*testing.T) { testRepositoryFailures(n, repo, data) })
	n.subtest("a claim that cannot be read retains its backup", func(*testing.T) { testUnreadableClaim(n) })
	n.subtest("a deleted claim is restored", func(*testing.T) { testDeletedClaim(n) })
	n.subtest("a new directory does not displace the lost one", func(*testing.T) { testLostDirectory(n) })
	n.subtest("damage is found and healed", func(*testing.T) { testDamagedRepository(n, repo, data) })

	n.holdfast("backup", "--now")
	want := n.fingerprint(data)
	n.subtest("a claim is restored and the restore undone", func(*testing.T) {
		writeFile(n.t, filepath.Join(data, "note"), "a mistake\n")
		n.holdfast("down")
		n.fails("holdfast restore --latest --claim app", "--overwrite")
		n.fails("holdfast restore --at 2001-01-01 --claim app", "to restore the oldest one, use --at")
		n.wantOutput(n.holdfast("restore", "--latest", "--claim", "app", "--overwrite", "--dry-run"), "verifying its data", "dry run")
		n.wantOutput(n.holdfast("restore", "--latest", "--claim", "app", "--overwrite"), "restore --undo --claim default/app")
		if got := n.fingerprint(data); got != want {
			n.t.Errorf("the claim has\n%s\nwant\n%s", got, want)
		}
		n.up()
	})
	n.subtest("a trial copy takes no backups", func(t *testing.T) {
		trial := newIsolatedHost(t).newNode(t)
		trial.startAsPrinted(trial.holdfast(append([]string{"restore", "--new-identity"}, repo.flags()...)...))
		trial.readsNote(appPod, "original")
		trial.fails("holdfast backup --now", "the node has no repository")
	})

	// The machine is lost, and its blank replacement backs itself up before anybody restores it.
	lost := n.openInstance().ID
	n.holdfast("uninstall", "--yes")
	n.mustShell("rm -r " + hostDir + " " + n.root + "/*")
	blank := host.startNode(t, repo.settings(""))
	blank.holdfast("backup", "--now")
	blank.holdfast("uninstall", "--yes")
	moved := host.newNode(t)
	moved.fails("holdfast restore "+strings.Join(repo.flags(), " "), "--node "+lost+" --at ")
	moved.startAsPrinted(moved.holdfast(append([]string{"restore", "--node", lost}, repo.flags()...)...))
	moved.readsNote(appPod, "original")
	if got := moved.fingerprint(moved.disk("default/app", lifecycle.StateBound).Path); got != want {
		t.Errorf("the claim has\n%s\nwant\n%s", got, want)
	}
	moved.wantOutput(moved.kubectl("get", "secret", "token", "-o", "go-template={{.data.value | base64decode}}"), "sesame")
	moved.wantOutput(read(t, filepath.Join(hostDir, "file")), "host")
	moved.holdfast("backup", "--now", "--check")
}

// testMappedWrites writes to a page that is dirty already, which changes no timestamp.
func testMappedWrites(n *node, path string) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		n.t.Fatal(err)
	}
	defer f.Close()
	page, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		n.t.Fatal(err)
	}
	defer unix.Munmap(page) //nolint:errcheck // the file is not used again
	before, err := f.Stat()
	if err != nil {
		n.t.Fatal(err)
	}
	for _, text := range []string{"first", "other", "third"} {
		copy(page, text)
		if text != "other" { // nor does a program that sets the modification time back hide its write
			if err := os.Chtimes(path, before.ModTime(), before.ModTime()); err != nil {
				n.t.Fatal(err)
			}
		}
		n.wantOutput(n.holdfast("backup", "--now"), "frozen while the changed files are copied: "+appPod)
		if got := latestInRepository(n, "mapped"); !strings.HasPrefix(got, text) {
			n.t.Errorf("the backup has %.5q, want %q", got, text)
		}
	}
	if ids := snapshotsOf(n, appInRepository); len(ids) != 2 {
		n.t.Errorf("the retention has left %d snapshots, want 2", len(ids))
	}
}

func testRepositoryFailures(n *node, repo repository, data string) {
	writeFile(n.t, repo.passwordFile, "wrong")
	n.fails("holdfast backup --now", "the password is not that of the repository")
	n.fails("holdfast restore --dry-run --latest", "the password is not that of the repository")
	n.wantBackupProblems(health.BackupFailed)
	writeFile(n.t, repo.passwordFile, "correct horse")

	n.mustShell("mv " + repo.dir + " " + repo.dir + ".away")
	n.fails("holdfast backup --now", "is not created again")
	n.mustShell("mv -T " + repo.dir + ".away " + repo.dir + "; test ! -e " + repo.dir + ".away")

	n.mustShell(fmt.Sprintf(`head -c 8M /dev/urandom >%s/more; cd %s; cat /dev/zero >filler 2>/dev/null || truncate -s -1M filler`, data, repo.disk))
	n.fails("holdfast backup --now", "the storage is full")
	n.wantOutput(latestInRepository(n, "note"), "original")
	n.mustShell("rm " + repo.disk + "/filler")

	// A restic that is killed leaves its lock, here an exclusive one.
	n.holdfast("restic", "unlock")
	check := exec.CommandContext(n.t.Context(), holdfastBin, "--root-dir", n.root, "restic", "check", "--read-data", "--limit-download", "64")
	leaveLock(n, repo, check)
	n.holdfast("backup", "--now")
	n.wantBackupProblems()

	// This lock has the host's name and the ID of no process, as has that of a backup on another host of that name.
	bundled := filepath.Join(testenv.RuntimeDir(n.t), "restic")
	other := exec.CommandContext(n.t.Context(), bundled, "backup", "--no-cache", "--repo", repo.dir, "--password-file", repo.passwordFile, "--stdin")
	if _, err := other.StdinPipe(); err != nil {
		n.t.Fatal(err)
	}
	leaveLock(n, repo, other)
	n.fails("holdfast backup --now --check", "another process has locked the repository")
	n.holdfast("restic", "unlock", "--remove-all")
	n.holdfast("backup", "--now")
	n.wantBackupProblems()
}

// leaveLock starts a restic, and kills it once it has locked the repository.
func leaveLock(n *node, repo repository, restic *exec.Cmd) {
	n.t.Helper()
	if err := restic.Start(); err != nil {
		n.t.Fatal(err)
	}
	n.eventually("restic locks the repository", func() error {
		if len(glob(n.t, repo.dir+"/locks/"+strings.Repeat("?", 64))) == 0 {
			return errors.New("there is no lock")
		}
		return nil
	})
	if err := restic.Process.Kill(); err != nil || restic.Wait() == nil {
		n.t.Fatalf("kill restic: %v", err)
	}
}

func testUnreadableClaim(n *node) {
	before := snapshotsOf(n, appInRepository)
	n.kubectl("annotate", "pvc", "app", "holdfast.dev/backup=tyop")
	for range 3 {
		n.fails("holdfast backup --now", "it lacks default/app")
	}
	n.wantBackupProblems(health.BackupIncomplete)
	if after := snapshotsOf(n, appInRepository); !slices.Equal(after, before) {
		n.t.Errorf("its snapshots are %v, were %v", after, before)
	}
	n.wantOutput(n.holdfast("restore", "--dry-run", "--latest", "--overwrite"), "default/app could not be read at this backup", "default/app: verifying its data")

	n.kubectl("annotate", "pvc", "app", "--overwrite", "holdfast.dev/backup=live")
	if out := n.holdfast("backup", "--now"); strings.Contains(out, "frozen") || !strings.Contains(out, "default/app: uploading without a freeze") {
		n.t.Error(out)
	}
	n.wantOutput(latestInRepository(n, "note"), "original")
	n.kubectl("annotate", "pvc", "app", "--overwrite", "holdfast.dev/backup=exclude")
	n.wantOutput(n.holdfast("backup", "--now"), "Skipped: the data of claim default/app")
	n.kubectl("annotate", "pvc", "app", "holdfast.dev/backup-")
	n.holdfast("backup", "--now")
	n.wantBackupProblems()
}

func testDeletedClaim(n *node) {
	n.createClaim("gone", "")
	n.mustShell(`cd $(mktemp -d); echo precious >note; tar -c . | holdfast volume import gone; rm -r $PWD`)
	n.holdfast("backup", "--now")
	n.kubectl("delete", "pvc", "gone")
	for range 3 { // more than the retention
		n.holdfast("backup", "--now")
	}
	n.holdfast("restore", "--latest", "--claim", "gone")
	n.wantOutput(n.noteOf("gone"), "precious")
	n.kubectl("delete", "pvc", "gone")
}

// testLostDirectory loses the directory of a hostPath volume, in whose place an application creates a new one.
func testLostDirectory(n *node) {
	dir := filepath.Join(n.t.TempDir(), "data")
	n.mustShell("mkdir " + dir + "; echo precious >" + dir + "/note")
	n.kubectlIn(fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: static},
 spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], hostPath: {path: %s}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: static},
 spec: {storageClassName: "", volumeName: static, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
`, dir), "create", "-f", "-")
	n.kubectl("wait", "--for=jsonpath={.status.phase}=Bound", "pvc/static")
	n.holdfast("backup", "--now")

	// A volume that is a single file cannot be backed up, which the status must say.
	n.mustShell("mv " + dir + " " + dir + ".lost; echo file >" + dir)
	n.fails("holdfast backup --now", "it lacks default/static")
	n.wantBackupProblems(health.BackupIncomplete)

	n.mustShell("rm " + dir + "; mkdir " + dir)
	for i := range 2 { // as many as the retention
		writeFile(n.t, filepath.Join(dir, "note"), fmt.Sprintln("initialised", i))
		n.holdfast("backup", "--now")
	}
	n.wantBackupProblems()
	out := n.holdfast("restore", "--latest", "--claim", "static", "--overwrite", "--dry-run")
	at := regexp.MustCompile(`--at (\S+) selects the last backup before that`).FindStringSubmatch(out)
	if at == nil {
		n.t.Fatalf("the restore names no earlier backup:\n%s", out)
	}
	n.holdfast("restore", "--at", at[1], "--claim", "static", "--overwrite")
	n.wantOutput(read(n.t, filepath.Join(dir, "note")), "precious")
	n.kubectl("delete", "pvc/static", "pv/static")
}

// testDamagedRepository loses the pack with a file that the next backup would take from its parent.
func testDamagedRepository(n *node, repo repository, data string) {
	n.holdfast("backup", "--now")
	want := n.mustShell("sha256sum <" + data + "/dir/bulk")
	n.mustShell("find " + repo.dir + "/data -type f -size +4M -delete")
	n.fails("holdfast backup --now --check", "the check of the repository has failed")
	n.wantBackupProblems(health.BackupCheckFailed)
	n.fails("holdfast backup --now", "backup --now --repair")
	n.holdfast("backup", "--now", "--repair")
	n.wantBackupProblems()

	// This time no check warns the node, and restic finds that the parent lacks the file's content.
	n.holdfast("backup", "--now")
	n.mustShell("find " + repo.dir + "/data -type f -size +4M -delete; holdfast restic repair index; echo new >" + data + "/new")
	n.wantOutput(n.holdfast("backup", "--now"), "trying again")
	for _, id := range snapshotsOf(n, appInRepository) {
		if got := n.mustShell("holdfast restic dump --quiet " + id + " " + appInRepository + "/dir/bulk | sha256sum"); got != want {
			n.t.Errorf("snapshot %s has other content", id)
		}
	}
}

// TestScheduledBackupsOfDisks backs up and restores each kind of volume that is not a plain directory.
func TestScheduledBackupsOfDisks(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, disks, raw := newRepository(t), t.TempDir(), t.TempDir()
	for _, class := range []string{disks, raw} {
		disktest.Link(t, testenv.LoopDevice(t, 128<<20), filepath.Join(class, "a"))
	}
	n := newIsolatedHost(t).startNode(t, repo.settings(""), fmt.Sprintf(
		"disks: {directoryClassMap: {local-path: {quota: Image}}, storageClassMap: {disk: {hostDir: %s}, raw: {hostDir: %s, volumeMode: Block}}}", disks, raw))
	n.holdfast("backup", "--now") // so that the first scheduled run does not meet an import
	claim, _, _ := strings.Cut(claimAndPod("image", "128Mi", ""), "---")
	n.kubectlIn(claim, "create", "-f", "-")
	n.createClaim("disk", "storageClassName: disk")
	n.createClaim("raw", "storageClassName: raw, volumeMode: Block")
	dir := t.TempDir()
	fill := func(text string) {
		n.mustShell(fmt.Sprintf(`cd %s; echo %s | tee note >volume.img; head -c 34M /dev/urandom >bulk
			for claim in image disk; do tar -c ./note ./bulk | holdfast volume import --overwrite $claim; done
			tar -c volume.img | holdfast volume import --overwrite raw`, dir, text))
	}
	for _, mode := range []string{"holdfast.dev/backup-", "holdfast.dev/backup=live"} {
		fill(mode)
		n.kubectl("annotate", "pvc", "--all", mode)
		n.holdfast("backup", "--now")
		fill("a-mistake-that-is-longer-than-the-original")
		n.holdfast("restore", "--latest", "--overwrite", "--claim", "image", "--claim", "disk", "--claim", "raw")
		image := n.mustShell("holdfast volume export raw 2>/dev/null | tar -xO | tr -d '\\0'")
		for claim, got := range map[string]string{"image": n.noteOf("image"), "disk": n.noteOf("disk"), "raw": image} {
			if !strings.HasPrefix(got, mode+"\n") {
				t.Errorf("%s: claim %s has %q", mode, claim, got)
			}
		}
	}
}
