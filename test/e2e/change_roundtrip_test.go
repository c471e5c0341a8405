//go:build full

package e2e

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestRoundTrips takes applications that touch the host through what must change nothing.
func TestRoundTrips(t *testing.T) {
	if !inPrivateVar(t) {
		return
	}
	h := newHomeServer(t)
	h.up()
	h.install(holdfastBin)

	h.roundTrip("restart", func() { h.keepsContainers(func() { h.holdfast("restart") }) })
	h.roundTrip("down and up", func() {
		h.down()
		h.up()
	})
	h.roundTrip("stop and start", func() {
		h.each("stop", h.names()...)
		h.each("start", h.names()...)
	})
	h.roundTrip("a container's exit", func() { h.crash(h.names()...) })
	h.roundTrip("a disk goes and returns", h.loseDisk)
	h.roundTrip("a device goes and returns", h.loseStick)
	h.roundTrip("restore of the applications", func() {
		h.backUp()
		for _, name := range []string{"csidriver", "media", "photos", "wiki", "database"} {
			if out := h.holdfast("restore", "--latest", "--application", name, "--overwrite"); strings.Contains(out, "Warning") {
				h.t.Errorf("the restore of %s warns:\n%s", name, out)
			}
		}
	})
	h.roundTrip("restore of the node", func() {
		h.down()
		h.startAsPrinted(h.holdfast("restore", "--latest", "--overwrite"))
	})
	h.roundTrip("reboot", func() {
		h.reboot()
		h.up()
	})
	h.roundTrip("move of the root directory", func() {
		h.down()
		moved := filepath.Join(t.TempDir(), "holdfast")
		h.mustShell(fmt.Sprintf("cp -a %[1]s %[2]s; rm -r %[1]s", h.root, moved)) // as mv does between disks
		disktest.Bind(t, moved, h.root)
		h.up()
	})

	h.holdfast("uninstall", "--yes")
	h.wantNoMounts()
}

// TestRoundTripsAfterUpgrade begins with the last release, and with what its "holdfast down" leaves behind.
func TestRoundTripsAfterUpgrade(t *testing.T) {
	if !inPrivateVar(t) {
		return
	}
	released := releasedBinary(t)
	h := newHomeServer(t)
	upReleased := func() {
		h.runAs(released, append([]string{"up", "--detach", "--node-name", h.name, "--api-port", "0", "--kubelet-port", "0"}, h.flags...)...)
	}
	upReleased()
	h.install(released)

	h.roundTrip("upgrade", func() {
		h.keepsContainers(func() {
			h.stopAgent()
			h.up()
		})
		h.backUp()
	})
	h.roundTrip("a device goes and returns", h.loseStick)
	h.roundTrip("upgrade while the node is down", func() {
		h.stopAgent()
		upReleased()
		h.await()
		h.runAs(released, "down")
		h.down()
		h.up()
	})
	h.roundTrip("the new program stops the old agent", func() {
		h.stopAgent()
		upReleased()
		h.await()
		h.down()
		h.up()
	})
}

// TestChartAnnotatesItsHostPaths excludes and includes the hostPath of a chart that has no value for the annotations of its pod.
func TestChartAnnotatesItsHostPaths(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "root", "loop", "mkfs.ext4")
	repo, source, data := newRepository(t), t.TempDir(), t.TempDir()
	n := newIsolatedHost(t).startNode(t, repo.settings(""))
	writeFile(t, data+"/note", "good")
	writeFile(t, source+"/Chart.yaml", "{apiVersion: v2, name: files, version: 1.0.0}")
	testkit.WriteFile(t, source+"/templates/app.yaml", "# The file manager.\n"+fmt.Sprintf(fileManager, "", data))
	chart := base64.StdEncoding.EncodeToString(readBytes(t, n.packageChart(source)))
	install := func(annotations string) {
		n.write("files.yaml", fmt.Sprintf("{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: files, annotations: {%s}}, spec: {chartContent: %s}}\n", annotations, chart))
		n.holdfast("wait", "files")
	}

	install("backup.holdfast.dev/srv: exclude")
	n.wantOutput(n.holdfast("backup", "--now"), "Skipped: "+data)
	install("backup.holdfast.dev/srv: consistent")
	n.holdfast("backup", "--now")

	writeFile(t, data+"/note", "bad")
	n.holdfast("restore", "--latest", "--application", "files", "--overwrite")
	n.mustShell("grep good " + data + "/note")
}

// A homeServer is a node with [apptest.HostApps], a disk, a USB stick and a backup repository.
type homeServer struct {
	*node
	host, disk, stick string
	apps              map[string]string // the manifests, by name
	// warnings are those that the node had once the applications were installed.
	warnings sets.Set[string]
}

func newHomeServer(t *testing.T) *homeServer {
	t.Helper()
	testenv.Need(t, "loop", "mkfs.ext4")
	h := &homeServer{host: t.TempDir(), disk: testenv.LoopDevice(t, 64<<20), stick: "/dev/holdfast-e2e-" + rand.Text()}
	h.apps = apptest.HostApps(t, h.host, h.stick)
	disktest.Mkfs(t, "ext4", h.disk)
	disktest.Mount(t, h.disk, h.host+"/disk", "ext4")
	for _, dir := range []string{"disk/media", "disk/downloads", "disk/wiki", "pictures", "srv", "zigbee"} {
		testkit.Must(t, os.Mkdir(filepath.Join(h.host, dir), 0o755))
	}
	testkit.Must(t, os.Symlink("../pictures", h.host+"/srv/photos"))
	t.Cleanup(func() { testkit.Must(t, os.RemoveAll(h.stick)) })

	repo, network := newRepository(t), ownNetwork(t)
	h.node = newNode(t)
	h.netns, h.flags = network, configFlags(t, repo.settings(""))
	h.plugStick()
	return h
}

// plugStick creates a null device, which stands for the USB stick.
func (h *homeServer) plugStick() {
	h.t.Helper()
	testkit.Must(h.t, unix.Mknod(h.stick, unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3))))
}

func (h *homeServer) names() []string { return slices.Sorted(maps.Keys(h.apps)) }

// runAs runs a command of some release for the node.
func (h *homeServer) runAs(binary string, args ...string) {
	h.t.Helper()
	if out, err := h.run("", binary, append([]string{"--root-dir", h.root}, args...)...); err != nil {
		h.t.Fatalf("holdfast %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func (h *homeServer) each(command string, names ...string) {
	h.t.Helper()
	for _, name := range names {
		h.holdfast(command, name)
	}
}

// install starts the applications, gives them data and backs that up. It then adds a file manager, which can write
// to the directory of the owner's symlink.
func (h *homeServer) install(binary string) {
	h.t.Helper()
	for name, text := range h.apps {
		h.write(name+".yaml", text)
	}
	for name, pod := range h.await() {
		for _, note := range h.notesOf(name) {
			h.kubectl("exec", pod.Name, "-c", "main", "--", "/demo", "write", note, name+note)
		}
	}
	h.runAs(binary, "backup", "--now")

	h.apps["files"] = fmt.Sprintf(fileManager, "backup.holdfast.dev/srv: exclude", h.host+"/srv")
	h.write("files.yaml", h.apps["files"])
	h.await()
	h.warnings = h.problemKeys()
}

// fileManager is a Deployment. Its verbs are the pod's annotations and the directory.
const fileManager = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: files}, spec: {selector: {matchLabels: {app: files}},
 template: {metadata: {labels: {app: files}, annotations: {%s}}, spec: {volumes: [{name: srv, hostPath: {path: %s}}],
  containers: [{name: main, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: srv, mountPath: /srv}]}]}}}}`

// notesOf returns a path in each of the volumes in which an application has the owner's data.
func (h *homeServer) notesOf(name string) (notes []string) {
	for _, m := range rollout.MountsOf(apptest.Parse(h.t, h.apps[name])...) {
		if strings.HasPrefix(m.Path, apptest.HostDataDir) {
			notes = append(notes, m.Path+"/note")
		}
	}
	return notes
}

// roundTrip runs a step, after which every application must run as before, with its data and without a new problem.
func (h *homeServer) roundTrip(name string, step func()) {
	if h.t.Failed() {
		return
	}
	h.subtest(name, func(t *testing.T) {
		step()
		for _, name := range h.names() {
			for _, note := range h.notesOf(name) {
				h.eventually(name+" has its data", func() error {
					pod := h.pods()[name]
					out, err := h.tryKubectl("", "exec", pod.Name, "-c", "main", "--", "/demo", "cat", note)
					return errors.Join(err, containsAll(out, name+note))
				})
			}
		}
		h.await()
		h.eventually("the node has no new problem", func() error {
			if added := h.problemKeys().Difference(h.warnings); added.Len() > 0 {
				return fmt.Errorf("%q", sets.List(added))
			}
			return h.hasNoProblem()
		})
		if info, err := os.Stat(h.stick); err != nil || info.IsDir() {
			t.Errorf("the device has been replaced: %v", err)
		}
	})
}

// problemKeys identifies the node's problems, except for the reports of the crashes that the test has caused.
func (h *homeServer) problemKeys() sets.Set[string] {
	keys := sets.New[string]()
	for _, p := range h.problems() {
		if !slices.Contains([]health.Code{health.ContainerCrashed, health.CrashLoop, health.UnplannedReboot}, p.Code) {
			keys.Insert(fmt.Sprint(p.Code, " ", p.Object, " ", p.Field))
		}
	}
	return keys
}

// pods returns a pod of each application that has one.
func (h *homeServer) pods() map[string]v1.Pod {
	h.t.Helper()
	var list v1.PodList
	testkit.Must(h.t, yaml.Unmarshal([]byte(h.kubectl("get", "pods", "-o", "json")), &list))
	pods := map[string]v1.Pod{}
	for _, pod := range list.Items {
		if pod.DeletionTimestamp == nil {
			pods[pod.Labels["app"]] = pod
		}
	}
	return pods
}

// await waits until every application is Good and its containers run, and returns the pods.
func (h *homeServer) await() (pods map[string]v1.Pod) {
	h.t.Helper()
	h.eventually("all applications run", func() error {
		for _, app := range h.report().Applications {
			if app.State != "Good" {
				return fmt.Errorf("%s is %s: %s", app.Name, app.State, app.Message)
			}
		}
		pods = h.pods()
		for name := range h.apps {
			// After a start of the node, the API may still have the status of the former containers.
			statuses := pods[name].Status.ContainerStatuses
			if len(statuses) == 0 || slices.ContainsFunc(statuses, func(s v1.ContainerStatus) bool { return !s.Ready || len(pidsOfContainer(h.t, s)) == 0 }) {
				return fmt.Errorf("the pod of %s: %+v", name, pods[name].Status)
			}
		}
		return nil
	})
	return pods
}

// pidsOfContainer returns the processes in a container's cgroup.
func pidsOfContainer(t *testing.T, s v1.ContainerStatus) (pids []int) {
	_, id, hasID := strings.Cut(s.ContainerID, "://")
	for _, file := range glob(t, "/proc/[0-9]*/cgroup") {
		var pid int
		if cgroups, _ := os.ReadFile(file); hasID && strings.Contains(string(cgroups), id) {
			if _, err := fmt.Sscanf(file, "/proc/%d/", &pid); err == nil {
				pids = append(pids, pid)
			}
		}
	}
	return pids
}

// statusOf returns the status of one of a pod's containers.
func statusOf(pod v1.Pod, container string) v1.ContainerStatus {
	for _, s := range pod.Status.ContainerStatuses {
		if s.Name == container {
			return s
		}
	}
	return v1.ContainerStatus{}
}

func (h *homeServer) keepsContainers(step func()) {
	h.t.Helper()
	running := func() map[string]string {
		all := map[string]string{}
		for name, pod := range h.await() {
			all[name] = containers(&pod)
		}
		return all
	}
	before := running()
	step()
	if diff := cmp.Diff(running(), before); diff != "" {
		h.t.Errorf("the containers (-got +want):\n%s", diff)
	}
}

// crash kills the main containers of applications.
func (h *homeServer) crash(names ...string) {
	h.t.Helper()
	pods := h.await()
	for _, name := range names {
		killAll(h.t, func() []int { return pidsOfContainer(h.t, statusOf(pods[name], "main")) })
	}
}

// crashWithout crashes applications after remove has taken something of the host away, and waits until they wait for it.
func (h *homeServer) crashWithout(remove func(), names ...string) {
	h.t.Helper()
	h.await()
	remove()
	h.crash(names...)
	for _, name := range names {
		h.eventually(name+" waits", func() error {
			return containsAll(fmt.Sprint(statusOf(h.pods()[name], "main").State.Waiting), "waiting for the hostPath")
		})
	}
	h.waitForStatus("the container starts automatically")
}

func (h *homeServer) loseDisk() {
	dir := h.host + "/disk"
	h.crashWithout(func() { testkit.Must(h.t, unix.Unmount(dir, unix.MNT_DETACH)) }, "media", "downloads", "wiki")
	h.waitForStatus("is not mounted at " + dir)
	if created := glob(h.t, dir+"/*"); len(created) > 0 {
		h.t.Errorf("in place of the disk: %q", created)
	}
	testkit.Must(h.t, unix.Mount(h.disk, dir, "ext4", 0, ""))
}

func (h *homeServer) loseStick() {
	frontend := statusOf(h.await()["zigbee"], "frontend").ContainerID
	h.crashWithout(func() { testkit.Must(h.t, os.Remove(h.stick)) }, "zigbee", "modem")
	h.plugStick() // This fails if a directory is in its place.
	if got := statusOf(h.await()["zigbee"], "frontend").ContainerID; got != frontend {
		h.t.Error("a container that does not need the device was restarted")
	}
}

// backUp wants a backup that has the photos, and misses nothing of the host's system.
func (h *homeServer) backUp() {
	h.t.Helper()
	out := h.holdfast("backup", "--now")
	h.wantOutput(out, h.host+"/srv/photos")
	if strings.Contains(out, "/var/") {
		h.t.Errorf("the backup names paths as omitted:\n%s", out)
	}
}

func (h *homeServer) down() {
	h.t.Helper()
	h.holdfast("down")
	h.wantNoMounts()
}
