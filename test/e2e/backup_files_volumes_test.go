//go:build full

package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// TestClaimData tests export, import and restore. Its steps share the node, and the last one moves it.
func TestClaimData(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	disks, raw := t.TempDir(), t.TempDir()
	for _, class := range []string{disks, raw} {
		for _, name := range []string{"a", "b"} {
			disktest.Link(t, testenv.LoopDevice(t, 16<<20), filepath.Join(class, name))
		}
	}
	host := newIsolatedHost(t)
	n := host.startNode(t, fmt.Sprintf("disks: {directoryClassMap: {local-path: {quota: Image}}, storageClassMap: {disk: {hostDir: %s}, raw: {hostDir: %s, volumeMode: Block}}}", disks, raw))
	n.write("app.yaml", claimAndPod("app", "32Mi", ""))
	n.running(appPod)
	n.demo(appPod, "write", "/data/note", "original")
	n.demo(appPod, "burn", "disk", "/data/bulk", "4Mi") // more than a pipe holds

	n.subtest("pods thaw when the command is killed", func(*testing.T) { testKilledExport(n) })
	n.subtest("pods thaw when the agent is killed", func(*testing.T) { testExportWithoutAgent(n) })
	n.subtest("an import replaces data only on request and when complete", func(*testing.T) { testImport(n) })
	n.subtest("disks are cloned", func(*testing.T) { testCloneDisks(n) })
	file := filepath.Join(t.TempDir(), "node.tar.zst")
	n.holdfast("backup", "--volumes", file)
	n.subtest("a deleted claim is restored", func(*testing.T) { testRestoreClaim(n, file) })
	n.subtest("a restore replaces data only on request", func(*testing.T) { testRestoreInPlace(n, file) })

	n.holdfast("uninstall", "--yes")
	moved := host.newNode(t)
	restored := moved.holdfast("restore", file)
	if err := containsAll(restored, "--claim default/disk-a", "--claim default/raw-b"); err != nil {
		t.Error(err)
	}
	moved.startAsPrinted(restored)
	moved.readsNote(appPod, "original")
	if path := moved.disk("default/app", lifecycle.StateBound).Path; !strings.HasPrefix(path, moved.root) {
		t.Errorf("the volume is at %s, outside the new root directory", path)
	}
}

const appPod = "app-edge-1"

// stalledExport starts an export whose output is not read, and returns once the pod is frozen.
func stalledExport(n *node) (_ *exec.Cmd, stdout, stderr io.Reader) {
	n.t.Helper()
	cmd := exec.CommandContext(n.t.Context(), holdfastBin, "--root-dir", n.root, "volume", "export", "app")
	stdout, errOut := cmd.StdoutPipe()
	stderr, errErr := cmd.StderrPipe()
	if err := errors.Join(errOut, errErr, cmd.Start()); err != nil {
		n.t.Fatal(err)
	}
	messages := bufio.NewReader(stderr)
	if line, _ := messages.ReadString('\n'); !strings.Contains(line, "frozen until it is read: "+appPod) {
		n.t.Fatalf("the export says %q", line)
	}
	if !hasFrozenPod(n) {
		n.t.Error("the pod is not frozen")
	}
	return cmd, stdout, messages
}

func hasFrozenPod(n *node) bool {
	pods := n.openInstance().CgroupParent() + "/kubepods/besteffort/pod*"
	return slices.ContainsFunc(glob(n.t, "/sys/fs/cgroup/freezer"+pods+"/freezer.state", "/sys/fs/cgroup"+pods+"/cgroup.events"), func(file string) bool {
		state := read(n.t, file)
		return strings.Contains(state, "FROZEN") || strings.Contains(state, "frozen 1")
	})
}

func testKilledExport(n *node) {
	before := containers(n.running(appPod))
	export, _, _ := stalledExport(n)
	if err := export.Process.Kill(); err != nil || export.Wait() == nil {
		n.t.Fatalf("kill the export: %v", err)
	}
	n.readsNote(appPod, "original")
	if after := containers(n.running(appPod)); after != before {
		n.t.Errorf("the containers are %s, were %s", after, before)
	}
	n.eventually("the scratch directory is removed", func() error {
		if left := glob(n.t, filepath.Join(n.root, "volumes", ".backup-*")); len(left) > 0 {
			return fmt.Errorf("%q", left)
		}
		return nil
	})
}

func testExportWithoutAgent(n *node) {
	killAgent := func() {
		text, _ := n.openInstance().Running()
		pid, err := strconv.Atoi(text)
		if err != nil || syscall.Kill(pid, syscall.SIGKILL) != nil {
			n.t.Fatalf("cannot kill the agent %q", text)
		}
		n.eventually("the agent exits", func() error {
			if _, running := n.openInstance().Running(); running {
				return errors.New("it holds the lock")
			}
			return nil
		})
	}
	pod := n.running(appPod)
	export, stdout, stderr := stalledExport(n)
	killAgent()
	n.eventually("the pod serves without an agent", netns("/run/netns/"+n.netns).serves(pod.Status.PodIP+":8080"))
	archive, _ := io.ReadAll(stdout) // Wait reports the failure
	message, _ := io.ReadAll(stderr)
	if export.Wait() == nil || !bytes.Contains(message, []byte("the agent has exited")) || len(archive) > 4<<20 {
		n.t.Errorf("the export wrote %d bytes and says %q", len(archive), message)
	}
	n.fails("holdfast volume export app >/dev/null", "pods are running without an agent")

	// If both are killed, the next agent thaws the pod.
	n.up()
	export, _, _ = stalledExport(n)
	errStop := export.Process.Signal(syscall.SIGSTOP)
	killAgent()
	if err := errors.Join(errStop, export.Process.Kill()); err != nil || export.Wait() == nil {
		n.t.Fatalf("kill the export: %v", err)
	}
	n.up()
	n.readsNote(appPod, "original")
}

func testImport(n *node) {
	n.fails("holdfast volume import app </dev/null", "in use by pod "+appPod)
	n.fails("holdfast volume import missing </dev/null", "does not exist")
	n.createClaim("copy", "")
	n.mustShell("holdfast volume export app | holdfast volume import copy")
	dir := n.t.TempDir()
	writeFile(n.t, filepath.Join(dir, "note"), "imported\n")
	n.mustShell("tar -cf " + dir + ".tar -C " + dir + " .")
	n.fails("holdfast volume import copy <"+dir+".tar", "--overwrite")
	n.fails("head -c 1536 "+dir+".tar | holdfast volume import --overwrite copy", "the volume is unchanged")
	if got := n.noteOf("copy"); got != "original\n" {
		n.t.Errorf("after the rejected imports: got %q", got)
	}
	n.mustShell("gzip <" + dir + ".tar | holdfast volume import --overwrite copy")
	if got := n.mustShell("holdfast volume export copy 2>/dev/null | tar -t"); got != "./\n./note\n" {
		n.t.Errorf("after the import: got %q", got)
	}
}

func testCloneDisks(n *node) {
	n.kubectlIn(claimAndPod("disk-a", "12Mi", "storageClassName: disk"), "create", "-f", "-")
	n.running("disk-a")
	n.demo("disk-a", "write", "/data/note", "on a disk")
	n.createClaim("disk-b", "storageClassName: disk")
	n.mustShell("holdfast volume export disk-a | holdfast volume import disk-b")
	if got := n.noteOf("disk-b"); got != "on a disk\n" {
		n.t.Errorf("the clone of a filesystem: got %q", got)
	}

	n.createClaim("raw-a", "storageClassName: raw, volumeMode: Block")
	n.createClaim("raw-b", "storageClassName: raw, volumeMode: Block")
	dir := n.t.TempDir()
	writeFile(n.t, filepath.Join(dir, "volume.img"), "raw bytes")
	n.mustShell("tar -cC " + dir + " volume.img | holdfast volume import raw-a; holdfast volume export raw-a | holdfast volume import raw-b")
	if got := n.mustShell("holdfast volume export raw-b 2>/dev/null | tar -xO | tr -d '\\0'"); got != "raw bytes" {
		n.t.Errorf("the clone of a raw device: got %q", got)
	}
	n.fails("tar -cC "+dir+" volume.img | holdfast volume import raw-b", "--overwrite")
}

func testRestoreClaim(n *node, file string) {
	n.kubectl("delete", "pvc", "copy")
	n.holdfast("restore", "--claim", "copy", file)
	if got := n.noteOf("copy"); got != "imported\n" {
		n.t.Errorf("got %q", got)
	}
	n.fails("holdfast restore --claim other "+file, "default/app, default/copy")
}

func testRestoreInPlace(n *node, file string) {
	n.demo(appPod, "write", "/data/note", "newer")
	n.holdfast("down")
	n.fails("holdfast restore "+file, "these claims have data on this host: default/app")
	data, err := os.ReadFile(file)
	if err != nil {
		n.t.Fatal(err)
	}
	data[len(data)-1]++
	writeFile(n.t, file+".damaged", string(data))
	n.fails("holdfast restore --overwrite "+file+".damaged", "damaged")
	n.holdfast("restore", "--keep-volumes", file)
	if got := n.noteOf("app"); got != "newer\n" {
		n.t.Errorf("with --keep-volumes: got %q", got)
	}
	n.startAsPrinted(n.holdfast("restore", "--overwrite", file))
	n.readsNote(appPod, "original")
}
