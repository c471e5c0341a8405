//go:build full

package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A stalledMove is a "holdfast start db --move-data" that waits in the middle of a copy.
type stalledMove struct {
	cmd    *exec.Cmd
	output bytes.Buffer
	// watch keeps the command from opening a file until it is closed.
	watch *os.File
}

// stallMove starts the command, and returns when that opens a file of a source.
func stallMove(n *node, file string) *stalledMove {
	n.t.Helper()
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY)
	if err != nil {
		testenv.Lack(n.t, "fanotify", err)
	}
	m := &stalledMove{watch: os.NewFile(uintptr(fd), "fanotify")}
	n.t.Cleanup(func() { m.watch.Close() })
	if err := unix.FanotifyMark(fd, unix.FAN_MARK_ADD, unix.FAN_OPEN_PERM, unix.AT_FDCWD, file); err != nil {
		testenv.Lack(n.t, "fanotify", err)
	}

	m.cmd = exec.CommandContext(n.t.Context(), holdfastBin, "--root-dir", n.root, "start", "db", "--move-data")
	m.cmd.Stdout, m.cmd.Stderr = &m.output, &m.output
	testkit.StartChild(n.t, m.cmd)
	testkit.Must(n.t, m.watch.SetReadDeadline(time.Now().Add(waitTimeout)))
	if _, err := m.watch.Read(make([]byte, unix.FAN_EVENT_METADATA_LEN)); err != nil {
		_ = m.cmd.Process.Kill() // It may have exited.
		n.t.Fatalf("the command has not opened %s: %v\n%s", file, err, m.fail(n.t))
	}
	return m
}

// fail lets the command continue, expects it to fail, and returns its output.
func (m *stalledMove) fail(t *testing.T) string {
	t.Helper()
	testkit.Must(t, m.watch.Close())
	if m.cmd.Wait() == nil {
		t.Errorf("the command has succeeded:\n%s", &m.output)
	}
	return m.output.String()
}

// TestInterruptedMove moves two directories, and meets an accident at each attempt but the last.
func TestInterruptedMove(t *testing.T) {
	t.Parallel()
	needNode(t)
	old, disk := t.TempDir(), t.TempDir()
	disktest.Tmpfs(t, disk)
	n := startNode(t)
	write := func(dir string) {
		const mounts = "volumeMounts: [{name: uploads, mountPath: /uploads}, {name: data, mountPath: /data}]"
		volumes := fmt.Sprintf("volumes: [{name: uploads, hostPath: {path: %s/uploads}}, {name: data, hostPath: {path: %[1]s/db}}]", dir)
		n.write("db.yaml", atOnce(demoWorkload("Deployment", "db", "", demoImage, "serve", mounts, volumes)))
	}
	testkit.WriteFile(t, old+"/uploads/photo", "photo")
	testkit.WriteFile(t, old+"/db/note", "precious")
	n.mustShell("cd " + old + "/db; head -c 8M /dev/urandom >table; ln table link; ln -s note symlink; truncate -s 1T holes; chown 70:70 . table; chmod 700 .")
	fillDisk := func() { n.mustShell("fallocate -l 60M " + disk + "/filler") }
	write(old)
	before := n.waitForApp("db")
	write(disk)
	n.awaitState("db", "Held", "empty hostPath")

	// The disk is too full from the beginning.
	fillDisk()
	n.fails(n.moveCommand("db"), "its data needs 8")
	if n.waitForApp("db") != before {
		t.Error("the application was stopped for a copy that does not fit")
	}
	testkit.Must(t, os.Remove(disk+"/filler"))

	// It fills up during the copy of the second volume.
	m := stallMove(n, old+"/db/table")
	fillDisk()
	n.wantOutput(m.fail(t), "no space left", "its old volumes are unchanged")
	testkit.Must(t, os.Remove(disk+"/filler"))

	// The agent is killed.
	m = stallMove(n, old+"/db/table")
	agent := n.report().PID
	testkit.Must(t, unix.Kill(agent, unix.SIGKILL))
	n.wantOutput(m.fail(t), "/uploads has already been copied", "To continue")
	n.eventually("the agent exits", func() error {
		if alive(agent) {
			return errors.New("the process is still running")
		}
		return nil
	})
	n.up()

	// The command is killed. What it has written is no copy, so a start runs the old revision.
	killMove := func() {
		m := stallMove(n, old+"/db/table")
		testkit.Must(t, m.cmd.Process.Kill())
		m.fail(t)
	}
	killMove()
	n.wantOutput(n.holdfast("start", "db"), "still held")
	n.waitForApp("db", old)
	n.demo("deployment/db", "write", "/uploads/later", "newer")

	killMove()
	n.awaitState("db", "Stopped", "")
	n.followRemedy(health.ManifestNotApplied, "db")
	n.waitForApp("db", disk)
	n.awaitNote("default", "db")
	n.wantNothingLeftBehind("db")

	describe := func(dir string) string {
		return n.mustShell("cd " + dir + `; find db uploads -printf '%p %y %m %U:%G %T@ %l\n' | sort; stat -c '%h %s' db/table db/holes; cksum db/table`)
	}
	if got, want := describe(disk), describe(old); got != want || !strings.Contains(got, "uploads/later") {
		t.Errorf("got the copy\n%s\nwant\n%s", got, want)
	}
}

// TestMovesOfAChart takes the data of a chart through the kinds of volumes, with one write in each.
func TestMovesOfAChart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	write := func(subPath, volumes, objects string) {
		mounts := fmt.Sprintf("volumeMounts: [{name: data, mountPath: /data, subPath: %q}]", subPath)
		n.write("db.yaml", atOnce(n.inlineChart("db", demoWorkload("Deployment", "db", "", demoImage, "serve", mounts, volumes)+objects)))
	}
	testkit.WriteFile(t, dir+"/old/note", "precious")
	write("", hostData(dir+"/old"), "")
	n.waitForApp("db")

	staticVolume := "---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: static}, spec: {storageClassName: static, " +
		"accessModes: [ReadWriteOnce], capacity: {storage: 4Mi}, hostPath: {path: " + dir + "/static}}}\n" +
		strings.Replace(claimOf("static", "4Mi"), "accessModes", "storageClassName: static, accessModes", 1)
	for i, step := range []struct{ name, subPath, volumes, objects, want string }{
		{"to a new claim", "", mountsClaim("first"), claimOf("first", "4Mi"), "ClaimName:first"},
		{"into a subPath", "inner", mountsClaim("first"), claimOf("first", "4Mi"), "SubPath:inner"},
		{"to a PersistentVolume of the same edit", "", mountsClaim("static"), staticVolume, "ClaimName:static"},
		{"back to the outdated directory", "", hostData(dir + "/old"), "", dir + "/old"},
	} {
		t.Log(step.name)
		n.demo("deployment/db", "write", "/data/step", step.name)
		write(step.subPath, step.volumes, step.objects)
		n.awaitState("db", "Held", "would start on")
		n.copyData("db")
		n.waitForApp("db", step.want)
		n.awaitOutput("kubectl exec deployment/db -- /demo cat /data/step", step.name)
		n.awaitNote("default", "db")
		n.awaitState("db", "Good", "")
		if problems := n.report().Problems; len(problems) > 0 {
			t.Errorf("after move %d: got the problems %v", i+1, problems)
		}
	}
	n.wantNothingLeftBehind("db")
	n.wantOutput(n.holdfast("disks"), "trash")
}

// TestMoveByHand follows the scripts that the manual of 0.11.0 has, for a move and for the way back.
func TestMoveByHand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	write := func(name string) {
		n.write("db.yaml", atOnce(demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(dir+name))))
	}
	run := func(script string) { n.mustShell(strings.ReplaceAll(script, "/srv", dir)) }
	const script = "holdfast stop db\nmkdir -p /srv/new\ncp -a --remove-destination /srv/old/. /srv/new\nholdfast start db"
	testkit.WriteFile(t, dir+"/old/note", "precious")
	write("/old")
	n.waitForApp("db")

	write("/new")
	n.awaitState("db", "Held", "empty hostPath")
	run(script)
	n.waitForApp("db", dir+"/new")
	n.awaitNote("default", "db")
	n.wantNothingLeftBehind("db")

	// The copy begins while the application runs.
	write("/third")
	n.awaitState("db", "Held", "empty hostPath")
	run("cp -a /srv/new /srv/third")
	n.awaitState("db", "Held", "compared only while no pod can write")
	n.demo("deployment/db", "write", "/data/later", "newer")
	run("holdfast stop db\nholdfast start db || true")
	n.awaitState("db", "Held", `"later" missing or different`)
	n.waitForApp("db", dir+"/new")
	run("holdfast stop db\ncp -au /srv/new/. /srv/third\nholdfast start db")
	n.waitForApp("db", dir+"/third")

	write("/old")
	n.awaitState("db", "Held", `"later" missing or different`)
	run(strings.NewReplacer("/srv/new", "/srv/old", "/srv/old", "/srv/third").Replace(script))
	n.waitForApp("db", dir+"/old")
	n.awaitOutput("kubectl exec deployment/db -- /demo cat /data/later", "newer")
	n.holdfast("status")

	// Nothing has been written since that copy, so the way back needs no command.
	write("/third")
	n.waitForApp("db", dir+"/third")
}

// TestOutdatedCopyStaysHeld undoes a move. Later, another application takes the old directory.
func TestOutdatedCopyStaysHeld(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	workload := func(name, sub string) string {
		return annotated(demoWorkload("Deployment", name, "", demoImage, "serve", mountsData, hostData(dir+sub)),
			`holdfast.dev/wait: "false", holdfast.dev/shares-data: "true"`)
	}
	testkit.WriteFile(t, dir+"/old/note", "precious")
	n.write("db.yaml", workload("db", "/old"))
	n.waitForApp("db")

	t.Log("the edit changes during the copy")
	n.write("db.yaml", workload("db", "/typo"))
	m := stallMove(n, dir+"/old/note")
	n.write("db.yaml", workload("db", "/other"))
	n.wantOutput(m.fail(t), "the move has not taken effect", dir+"/other")
	n.waitForApp("db", dir+"/old")

	t.Log("a script moves the data right after its edit")
	n.write("db.yaml", workload("db", "/new"))
	n.holdfast("start", "db", "--move-data")
	n.waitForApp("db", dir+"/new")
	n.demo("deployment/db", "write", "/data/later", "newer")

	t.Log("a stop and a start without a copy release nothing")
	n.write("db.yaml", workload("db", "/old"))
	n.awaitState("db", "Held", `"later" missing or different`)
	n.mustShell("holdfast stop db\nholdfast start db || true")
	n.awaitOutput("kubectl exec deployment/db -- /demo cat /data/later", "newer")
	n.awaitState("db", "Held", `"later" missing or different`)

	t.Log("the files of another application are not replaced")
	n.write("other.yaml", workload("other", "/old"))
	n.waitForApp("other")
	n.demo("deployment/other", "write", "/data/own", "other")
	n.fails("holdfast start db --move-data --overwrite", "application db is unchanged: a workload uses the files")
}

// TestMoveOfASharedDirectory moves a directory that two applications write.
func TestMoveOfASharedDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	write := func(sub string) {
		for _, name := range []string{"fetch", "sort"} {
			n.write(name+".yaml", annotated(demoWorkload("Deployment", name, "", demoImage, "serve", mountsData, hostData(dir+sub)),
				`holdfast.dev/wait: "false", holdfast.dev/shares-data: "true"`))
		}
	}
	testkit.WriteFile(t, dir+"/old/note", "precious")
	write("/old")
	n.waitForApp("fetch")
	n.waitForApp("sort")

	write("/new")
	n.awaitState("sort", "Held", "would start on")
	n.copyData("fetch")
	for _, name := range []string{"fetch", "sort"} {
		n.waitForApp(name, dir+"/new")
		n.awaitNote("default", name)
	}
}

// TestEditOfAStaticPod mistypes the directory of a static pod, and then gives its data up.
func TestEditOfAStaticPod(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	pod := func(sub string) string {
		return demoPod("db", "serve", "    "+mountsData+"\n  "+hostData(dir+sub)+"\n")
	}
	testkit.WriteFile(t, dir+"/old/note", "precious")
	n.write("db.yaml", pod("/old"))
	n.running("db-edge-1")

	n.write("db.yaml", pod("/typo"))
	n.waitForFileProblem(health.ManifestNotApplied, "db.yaml", "would start on the empty hostPath")
	n.awaitOutput("kubectl exec db-edge-1 -- /demo cat /data/note", "precious")

	n.write("db.yaml", strings.Replace(pod("/typo"), "metadata:", "metadata:\n  annotations: {holdfast.dev/without-data: first}", 1))
	n.awaitOutput("kubectl get pod db-edge-1 -o yaml", dir+"/typo")
}
