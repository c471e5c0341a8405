//go:build full

package volumemanager_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/faults/deathpoint"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// mortalDir passes the working directory to the child of TestDiesBetweenSteps.
const mortalDir = "HOLDFAST_TEST_MORTAL_DIR"

// The manager is killed before each mutating system call while it mounts, updates and unmounts a
// pod's volumes. The next manager must reach the desired state without double mounts or loss of the
// pod's data, and then clean up completely.
func TestDiesBetweenSteps(t *testing.T) {
	if dir := os.Getenv(mortalDir); dir != "" {
		mortal(t, dir)
		return
	}
	testenv.Need(t, "root")
	whole := newMortality(t)
	steps := whole.live(-1)
	whole.check()
	if len(steps) < 50 || whole.seen != "gone" {
		t.Fatalf("a whole life has %d steps and ends with %q: %v", len(steps), whole.seen, steps)
	}
	each := 4
	if testkit.Soak {
		each = 1
	}
	t.Logf("dies before each %d of %d steps", each, len(steps))
	for i := 0; i < len(steps); i += each {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			m := newMortality(t)
			died := m.live(i)
			defer func() {
				if t.Failed() {
					t.Logf("died after it had said %q, before the last of these:\n%s", m.seen, strings.Join(died, "\n"))
				}
			}()
			m.check()
		})
	}
}

// mortality is one run of a manager that is killed, and its recovery.
type mortality struct {
	t    *testing.T
	dir  string // the kubelet's root directory
	data string // the local volume's directory
	seen string // the child's last milestone: "", mounted, updated or gone
	pod  *v1.Pod
}

func newMortality(t *testing.T) *mortality {
	m := &mortality{t: t, dir: t.TempDir(), data: t.TempDir(), pod: mortalPod()}
	for _, name := range []string{"a", "b", "below/c"} {
		file := filepath.Join(m.data, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("kept"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

// mortalPod has one volume of each kind that has its own setup path.
func mortalPod() *v1.Pod {
	pod := fourVolumes("a")
	pod.Labels = map[string]string{"l": "x"}
	pod.Spec.SecurityContext = &v1.PodSecurityContext{FSGroup: new(int64(4321)), FSGroupChangePolicy: new(v1.FSGroupChangeOnRootMismatch)}
	info := v1.Volume{Name: "info", VolumeSource: v1.VolumeSource{DownwardAPI: &v1.DownwardAPIVolumeSource{Items: []v1.DownwardAPIVolumeFile{
		{Path: "in/labels", FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.labels"}},
	}}}}
	return addVolumes(pod, info, claimed("a", "data").Spec.Volumes[0])
}

// parts returns the pod's subPaths.
func parts() []podvolumes.SubPath {
	return []podvolumes.SubPath{
		{PodUID: "a", Container: "app", Index: 0, Volume: "disk", Path: "sub"},
		{PodUID: "a", Container: "app", Index: 1, Volume: "data", Path: "below/c"},
	}
}

// live runs a manager that is killed before the given step, and returns its steps.
func (m *mortality) live(before int) []string {
	m.t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestDiesBetweenSteps$", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), mortalDir+"="+m.dir+":"+m.data)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		m.t.Fatal(err)
	}
	said := &bytes.Buffer{}
	cmd.Stdout = writer(func(p []byte) {
		said.Write(p)
		for line := range strings.Lines(string(p)) {
			m.hear(strings.TrimSpace(line), stdin)
		}
	})
	result, err := deathpoint.Run(deathpoint.Config{Cmd: cmd, Dir: m.dir, Before: before})
	if err != nil {
		m.t.Fatalf("%v; it said:\n%s", err, said)
	}
	return result.Steps
}

// A writer receives each write of a process immediately.
type writer func(p []byte)

func (w writer) Write(p []byte) (int, error) {
	w(p)
	return len(p), nil
}

// hear records a milestone of the child and lets it continue.
func (m *mortality) hear(word string, answer io.Writer) {
	switch word {
	case "mounted": // the pod runs and writes data
		for _, volume := range []string{"kubernetes.io~empty-dir/disk", "kubernetes.io~empty-dir/memory"} {
			if err := os.WriteFile(filepath.Join(m.dir, "pods/a/volumes", volume, "mine"), []byte("written"), 0o600); err != nil {
				m.t.Error(err)
			}
		}
	case "updated", "gone":
	default:
		return // output of the test framework
	}
	m.seen = word
	_, _ = io.WriteString(answer, "go on\n") // fails if the child has died
}

// mortal is the body of the child process.
func mortal(t *testing.T, dirs string) {
	dir, data, _ := strings.Cut(dirs, ":")
	if err := deathpoint.Arm(); err != nil {
		t.Fatal(err)
	}
	stdin := bufio.NewReader(os.Stdin)
	say := func(word string) {
		fmt.Println(word)
		if _, err := stdin.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	n := newNodeIn(t, dir)
	n.put("settings", "1")
	n.putClaim("data", data)
	n.mount(mortalPod())
	for _, part := range parts() {
		if _, err := n.SubPath(t.Context(), part); err != nil {
			t.Fatal(err)
		}
	}
	say("mounted")
	n.put("settings", "2")
	n.wantFile(filepath.Join(n.Paths("a")["config"], "key"), "2")
	n.wantFile(filepath.Join(n.Paths("a")["secret"], "key"), "2")
	say("updated")
	n.unmount("a")
	n.sweep()
	say("gone")
}

// check runs the next manager on the state that the last one left.
func (m *mortality) check() {
	m.t.Helper()
	n := newNodeIn(m.t, m.dir)
	n.put("settings", "2")
	n.putClaim("data", m.data)
	if m.seen == "" || m.seen == "mounted" {
		n.mount(m.pod)
		m.checkMounted(n)
	}
	n.unmount("a")
	n.sweep()
	for _, name := range []string{"a", "b", "below/c"} {
		n.wantFile(filepath.Join(m.data, name), "kept")
	}
	if left, err := os.ReadDir(m.data); err != nil || len(left) != 3 {
		m.t.Errorf("the local volume has %v, %v", left, err)
	}
	if left, err := os.ReadDir(m.dir); err != nil || len(left) != 1 {
		m.t.Errorf("the kubelet's directory has %v, %v", left, err)
	}
}

// checkMounted verifies that all of the pod's volumes are set up.
func (m *mortality) checkMounted(n *node) {
	m.t.Helper()
	paths := n.Paths("a")
	n.wantFile(filepath.Join(paths["config"], "key"), "2")
	n.wantFile(filepath.Join(paths["secret"], "key"), "2")
	n.wantFile(filepath.Join(paths["info"], "in/labels"), `l="x"`)
	if m.seen == "mounted" {
		n.wantFile(filepath.Join(paths["disk"], "mine"), "written")
		n.wantFile(filepath.Join(paths["memory"], "mine"), "written")
	}
	for _, path := range []string{paths["disk"], paths["memory"], paths["data"], filepath.Join(m.data, "a"), filepath.Join(m.data, "below/c")} {
		var stat unix.Stat_t
		if err := unix.Lstat(path, &stat); err != nil || stat.Gid != 4321 {
			m.t.Errorf("%s has group %d, %v", path, stat.Gid, err)
		}
	}
	if info, err := os.Stat(paths["disk"]); err != nil || info.Mode() != os.ModeDir|os.ModeSetgid|0o777 {
		m.t.Errorf("the emptyDir has mode %v, %v", info.Mode(), err)
	}
	var targets []string
	for _, part := range parts() {
		target, err := n.SubPath(m.t.Context(), part)
		if err != nil {
			m.t.Fatal(err)
		}
		targets = append(targets, target)
	}
	n.wantFile(targets[1], "kept")
	want := slices.Sorted(slices.Values(append(targets, paths["memory"], paths["secret"], paths["info"], paths["data"])))
	got := n.mounts()
	slices.Sort(got)
	if diff := cmp.Diff(got, want); diff != "" {
		m.t.Errorf("mounts (-got +want):\n%s", diff)
	}
}
