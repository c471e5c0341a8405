//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// lockingDatabase returns a Deployment without a strategy whose pod writes its name to a lock file in dir, and creates
// "overlap" there if another pod overwrites that. It does not stop while the file "hold" exists.
func lockingDatabase(name, dir, spec string) string {
	const script = `check() { test "$(cat /data/lock)" = "$HOSTNAME" || touch /data/overlap; }; ` +
		`trap 'while test -e /data/hold; do check; sleep 1; done; check; exit' TERM; ` +
		`echo $HOSTNAME >/data/lock; touch /tmp/locked; while true; do check; sleep 1; done`
	const probe = "readinessProbe: {exec: {command: [test, -e, /tmp/locked]}, periodSeconds: 1, timeoutSeconds: 30}"
	doc := demoWorkload("Deployment", name, spec, busyboxImage, fmt.Sprintf("sh, -c, %q", script), mountsData+", "+probe, hostData(dir))
	return strings.Replace(doc, "terminationGracePeriodSeconds: 0", "terminationGracePeriodSeconds: 600", 1)
}

// handOver calls replace while the lockingDatabase in dir cannot stop, and checks that the new pod of app waits.
func handOver(n *node, dir, app string, replace func()) {
	n.t.Helper()
	before := n.podsOfApp(app)
	writeFile(n.t, dir+"/hold", "")
	defer func() { _ = os.Remove(dir + "/hold") }()
	replace()

	n.eventually("the new pod waits or runs", func() error {
		waiting := n.kubectl("get", "events", "--field-selector=reason=WaitingForPredecessor")
		for _, pod := range n.podsOfApp(app) {
			isOld := slices.ContainsFunc(before, func(old v1.Pod) bool { return old.UID == pod.UID })
			if !isOld && (strings.Contains(waiting, pod.Name) || pod.Status.Phase == v1.PodRunning) {
				return nil
			}
		}
		return errors.New(waiting)
	})
	if err := os.Remove(dir + "/hold"); err != nil {
		n.t.Fatal(err)
	}
	n.waitForApp(app)
	testkit.Until(n.t, "the old pod is gone", func() bool { return !strings.Contains(n.kubectl("get", "pods"), "Terminating") })
	if _, err := os.Stat(dir + "/overlap"); err == nil {
		n.t.Fatal("two pods had the data at the same time")
	}
}

func TestSuccessorWaits(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t)
	n.importBusybox()
	n.write("db.yaml", lockingDatabase("db", dir, ""))
	n.waitForApp("db")
	n.awaitStrategy("db", "Recreate")

	handOver(n, dir, "db", func() {
		n.kubectl("delete", "pod", "-l", "app=db", "--wait=false")
		// An application that only shares the directory starts beside the stuck pod.
		n.write("browser.yaml", demoWorkload("Deployment", "browser", "", demoImage, "serve", mountsData, hostData(dir)))
		n.waitForApp("browser")
	})
	handOver(n, dir, "db", func() { n.kubectl("delete", "deployment", "db", "--wait=false") })
	handOver(n, dir, "db", func() {
		pid := n.report().PID
		n.kubectl("delete", "pod", "-l", "app=db", "--force", "--wait=false")
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		testkit.Until(t, "the agent exits", func() bool { return !alive(pid) })
		n.up()
	})
	handOver(n, dir, "renamed", func() { n.write("db.yaml", lockingDatabase("renamed", dir, "")) })

	handOver(n, dir, "renamed", func() {
		n.write("db.yaml", inRevision(lockingDatabase("renamed", dir, "strategy: {type: RollingUpdate}"), 2))
	})
	n.awaitStrategy("renamed", "RollingUpdate")
}

func TestOneWriterInAChart(t *testing.T) {
	t.Parallel()
	for name, method := range map[string]string{"client": `serverSide: "false"`, "server": `serverSide: "true"`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testOneWriterInAChart(t, method)
		})
	}
}

func testOneWriterInAChart(t *testing.T, method string) {
	const hostPort = 8080
	dir := t.TempDir()
	n := newIsolatedHost(t).startNode(t)
	n.importBusybox()
	write := func(name, spec string) {
		n.write("db.yaml", n.inlineChart("db", lockingDatabase(name, dir, spec), method))
	}
	write("db", "")
	before := n.waitForApp("db")
	n.awaitStrategy("db", "Recreate")

	write("db", "strategy: {rollingUpdate: {maxSurge: 1} }")
	n.awaitStrategy("db", "RollingUpdate")
	write("db", "")
	n.awaitStrategy("db", "Recreate")
	if got := n.waitForApp("db"); got != before {
		t.Errorf("a change of the strategy has replaced a container: got %s, want %s", got, before)
	}

	handOver(n, dir, "renamed", func() { write("renamed", "") })

	// A rolling update could not schedule its new pod beside the old one.
	ports := fmt.Sprintf(", ports: [{containerPort: 80, hostPort: %d}]", hostPort)
	for revision := range 2 {
		doc := inRevision(lockingDatabase("renamed", dir, "strategy: {type: RollingUpdate}"), revision)
		n.write("db.yaml", n.inlineChart("db", strings.Replace(doc, mountsData, mountsData+ports, 1), method))
		n.waitForApp("renamed", fmt.Sprint("revision-", revision))
	}
}

func TestHostDirectoryWaitsForItsDisk(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, point := testenv.LoopDevice(t, 64<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, point, "ext4")
	n := newIsolatedHost(t).startNode(t)
	n.write("db.yaml", demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(point+"/db")))
	n.waitForApp("db")
	writeFile(t, point+"/db/note", "precious")

	n.holdfast("down")
	disktest.Unmount(t, point)
	n.up()
	n.awaitProblem(health.VolumeDiskMissing, "")
	if _, err := os.Stat(point + "/db"); err == nil {
		t.Error("the node has created the directory on the bare mount point")
	}

	disktest.Mount(t, device, point, "ext4")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.waitForApp("db")
	n.wantOutput(n.kubectl("exec", "deployment/db", "--", "/demo", "cat", "/data/note"), "precious")
	n.holdfast("down")
}

// TestCrashingEditLeavesOldPod breaks a Deployment that has no probe. Its new pod is ready for a moment.
func TestCrashingEditLeavesOldPod(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.importBusybox()
	write := func(script string) {
		n.write("web.yaml", `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}}, spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: "`+busyboxImage+`", command: [sh, -c, "`+script+`"]}]}}}}`)
	}
	write("sleep 100000")
	n.waitForApp("web")
	old := n.podsOfApp("web")[0]

	write("sleep 0.5; exit 1")
	n.awaitProblem(health.RolledBack, "")
	if now := n.pod(old.Name); now == nil || now.DeletionTimestamp != nil {
		t.Error("the rollout has removed the working pod")
	}
}

// TestDiskIsMountedLate mounts a disk over the hostPath volume of a running pod.
func TestDiskIsMountedLate(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, point := testenv.LoopDevice(t, 64<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	n := newIsolatedHost(t).startNode(t)
	n.write("db.yaml", demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(point+"/db")))
	n.waitForApp("db")

	disktest.Mount(t, device, point, "ext4")
	testkit.WriteFile(t, point+"/db/note", "precious")
	n.awaitProblem(health.VolumeDiskMissing, "")
	n.holdfast("restart")
	n.awaitProblem(health.VolumeDiskMissing, "")

	n.holdfast("restart", "db")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.waitForApp("db")
	n.wantOutput(n.kubectl("exec", "deployment/db", "--", "/demo", "cat", "/data/note"), "precious")
	n.holdfast("down")
}

// TestDiskIsMountedLateAtSubPath mounts a disk over the part of a hostPath volume that one of two pods has been given.
func TestDiskIsMountedLateAtSubPath(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, library := testenv.LoopDevice(t, 64<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	n := newIsolatedHost(t).startNode(t)
	for _, app := range []string{"music", "photos"} {
		mounts := "volumeMounts: [{name: data, mountPath: /data, subPath: " + app + "}]"
		n.write(app+".yaml", demoWorkload("Deployment", app, "", demoImage, "serve", mounts, hostData(library)))
		n.waitForApp(app)
	}

	disktest.Mount(t, device, library+"/photos", "ext4")
	testkit.WriteFile(t, library+"/photos/note", "precious")
	p := n.awaitProblem(health.VolumeDiskMissing, "")
	if got := appsNamedIn(p.Message); !slices.Equal(got, []string{"photos"}) {
		t.Errorf("got %q, want a report of the pod of photos alone", p.Message)
	}

	n.holdfast("restart", "photos")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.waitForApp("photos")
	n.wantOutput(n.kubectl("exec", "deployment/photos", "--", "/demo", "cat", "/data/note"), "precious")
	n.holdfast("down")
}

// TestDiskIsMissingBesideSubPath unmounts a disk inside a hostPath volume, of which two pods mount different parts.
func TestDiskIsMissingBesideSubPath(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	device, library := testenv.LoopDevice(t, 64<<20), t.TempDir()
	disktest.Mkfs(t, "ext4", device)
	disktest.Mount(t, device, library+"/photos", "ext4")
	testkit.WriteFile(t, library+"/photos/2027/note", "precious")
	n := newIsolatedHost(t).startNode(t)
	for app, part := range map[string]string{"music": "music", "photos": "photos/2027"} {
		mounts := "volumeMounts: [{name: data, mountPath: /data, subPath: " + part + "}]"
		n.write(app+".yaml", demoWorkload("Deployment", app, "", demoImage, "serve", mounts, hostData(library)))
	}
	n.waitForApp("music")
	n.waitForApp("photos")

	disktest.Unmount(t, library+"/photos")
	n.holdfast("restart")
	for _, app := range []string{"photos", "music"} {
		n.kubectl("delete", "pod", "--selector", "app="+app)
	}
	n.kubectl("rollout", "status", "deployment/music")
	n.awaitProblem(health.VolumeDiskMissing, "")
	n.eventually("that the pod of photos waits", func() error {
		const message = "jsonpath={.items[*].status.containerStatuses[*].state.waiting.message}"
		if got := n.kubectl("get", "pods", "--selector", "app=photos", "--output", message); !strings.Contains(got, "no disk is mounted") {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	if entries, err := os.ReadDir(library + "/photos"); err != nil || len(entries) > 0 {
		t.Errorf("the bare mount point has %v, %v", entries, err)
	}

	disktest.Mount(t, device, library+"/photos", "ext4")
	n.kubectl("rollout", "status", "deployment/photos")
	n.wantOutput(n.kubectl("exec", "deployment/photos", "--", "/demo", "cat", "/data/note"), "precious")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.holdfast("down")
}

// appsNamedIn returns the Deployments of the default namespace whose pods a message names.
func appsNamedIn(message string) (apps []string) {
	for _, pod := range strings.Split(message, " default/")[1:] {
		app, _, _ := strings.Cut(pod, "-")
		apps = append(apps, app)
	}
	return apps
}

// TestDiskIsReplaced mounts another disk in the place of the one that a running pod uses. A disk that is only
// unmounted is not reported, because the remedy would take it away from its pod.
func TestDiskIsReplaced(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	point, library := t.TempDir(), t.TempDir()
	mountDisk := func(point, note string) {
		device := testenv.LoopDevice(t, 64<<20)
		disktest.Mkfs(t, "ext4", device)
		disktest.Mount(t, device, point, "ext4")
		testkit.WriteFile(t, point+"/db/note", note)
	}
	mountDisk(point, "old")
	for _, nested := range []string{point + "/db/archive", library + "/usb", library + "/card"} {
		testkit.Must(t, os.Mkdir(nested, 0o755))
		mountDisk(nested, "nested")
	}
	testkit.Must(t, os.Symlink("usb/db", library+"/link"))
	n := newIsolatedHost(t).startNode(t)
	n.write("db.yaml", demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, hostData(point+"/db")))
	for app, part := range map[string]string{
		"player":  "subPath: usb",
		"linked":  "subPath: link, readOnly: true",
		"indexer": `subPathExpr: "$(DISK)", readOnly: true`,
		"camera":  "subPath: card",
		"viewer":  "subPath: card, readOnly: true",
	} {
		mounts := "env: [{name: DISK, value: usb}], volumeMounts: [{name: data, mountPath: /data, " + part + "}]"
		n.write(app+".yaml", demoWorkload("Deployment", app, "", demoImage, "serve", mounts, hostData(library)))
	}
	for _, app := range []string{"db", "player", "linked", "indexer", "camera", "viewer"} {
		n.waitForApp(app)
	}
	// awaitReplaced waits until the reports of replaced disks name these applications' pods, and no other.
	awaitReplaced := func(want ...string) {
		t.Helper()
		n.eventually("the reports of replaced disks", func() error {
			var got []string
			for _, p := range n.problems() {
				if strings.Contains(p.Message, "still use the former directory") {
					got = append(got, appsNamedIn(p.Message)...)
				}
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return fmt.Errorf("got %v, want %v", got, want)
			}
			return nil
		})
	}

	// An unmounted disk is not a replaced one, and hides no replacement beside it or around it.
	disktest.Unmount(t, library+"/usb")
	disktest.Unmount(t, point+"/db/archive")
	disktest.Unmount(t, point)
	mountDisk(point, "new")
	awaitReplaced("db")
	disktest.Unmount(t, library+"/card")
	mountDisk(library+"/card", "new")
	awaitReplaced("camera", "db", "viewer")

	// A takeover puts the bare directory in the disk's place.
	n.remove("camera.yaml")
	n.remove("viewer.yaml")
	awaitReplaced("db")
	n.holdfast("disks", "takeover", library)
	awaitReplaced("db", "indexer", "linked", "player")
	n.remove("linked.yaml")
	n.remove("indexer.yaml")
	n.remove("player.yaml")
	n.holdfast("restart")
	n.awaitProblem(health.VolumeDiskMissing, "")

	n.holdfast("stop", "db")
	n.holdfast("start", "db")
	n.awaitEnd(health.VolumeDiskMissing, "")
	n.waitForApp("db")
	n.wantOutput(n.kubectl("exec", "deployment/db", "--", "/demo", "cat", "/data/note"), "new")
	n.holdfast("down")
}

// TestStartOverWithAnotherClaim removes an application and its data, and adds it again with a new claim.
func TestStartOverWithAnotherClaim(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	write := func(claim string) {
		const spec = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}"
		volumes := "volumes: [{name: data, persistentVolumeClaim: {claimName: " + claim + "}}]"
		n.write("db.yaml", "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: "+claim+"}, "+spec+"}\n---\n"+
			demoWorkload("Deployment", "db", "", demoImage, "serve", mountsData, volumes))
		n.waitForApp("db")
	}
	write("first")
	n.remove("db.yaml")
	n.kubectl("wait", "--for=delete", "deployment/db", "--timeout="+waitTimeout.String())
	n.kubectl("delete", "pvc", "first")

	write("second")
	if got := n.kubectl("get", "pvc", "-o", "name"); strings.Contains(got, "first") {
		t.Errorf("the deleted claim is back: %s", got)
	}
}
