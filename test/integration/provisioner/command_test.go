//go:build full

package provisionertest

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/cli/goflags"
	"github.com/holdfast-dev/holdfast/internal/cli/provisionercmd"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// asCommand is the argv[0] under which the test binary is the provisioner.
const asCommand = "local-provisioner"

func runCommand() {
	cmd := provisionercmd.New(asCommand)
	cmd.SetArgs(goflags.Normalize(os.Args[1:], cmd.LocalFlags()))
	if cmd.Execute() != nil {
		os.Exit(1)
	}
}

func testCommand(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	disktest.Tmpfs(t, n.Path("a"))
	writeSecret(t, n.Path("a"))
	dir := t.TempDir()
	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), "/proc/self/exe", append(args, "-control-socket=socket")...)
		cmd.Args[0], cmd.Dir = asCommand, dir
		cmd.Env = []string{"MY_NODE_NAME=" + n.Object.Name, "KUBECONFIG=" + c.UpstreamKubeconfig}
		return cmd
	}
	run := func(stdin, want string, args ...string) {
		t.Helper()
		cmd := command(args...)
		cmd.Stdin = strings.NewReader(stdin)
		if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Fatalf("%v: %v\n%s\nwant %q", args, err, out, want)
		}
	}
	run("", "reach the provisioner", "status")
	run("", "configuration in /nowhere", "-config-dir", "/nowhere")

	log, err := os.Create(filepath.Join(dir, "log"))
	testkit.Must(t, err)
	defer log.Close()
	agent := command("-config-dir", n.Config.ConfigDir, "-listen-address=127.0.0.1:0", "-metrics-path", "/m", "-discovery-period", "1s", "--kubelet-pods-dir=/nowhere", "-v", "2", "-logtostderr")
	agent.Stderr = log
	testkit.Must(t, agent.Start())
	var address [][]byte
	n.Await("it listens", func() bool {
		text, _ := os.ReadFile(log.Name())
		address = regexp.MustCompile(`address=(\S+)\n`).FindSubmatch(text)
		return address != nil
	})
	serves := func(path, want string) bool {
		resp, err := http.Get("http://" + string(address[1]) + path)
		testkit.Must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && resp.StatusCode == http.StatusOK && strings.Contains(string(body), want)
	}
	n.Await("it holds the volume back", func() bool { return serves("/ready", "ok") && serves("/m", `state="foreign data"} 1`) })
	if info, err := os.Stat(filepath.Join(dir, "socket")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket: %v, %v", info, err)
	}

	run("", "has data", "status", "-o", "wide")
	run("", `"foreign data"`, "status", "-o", "json")
	run("y\n", "nothing was wiped", "wipe", n.HostPath("a"))
	wantSecret(t, n.Path("a"), true)
	run("yes\n", `" is wiped`, "wipe", n.HostPath("a"))
	awaitWiped(t, n, "a")
	run("", `"lastWipe"`, "status", "-o", "json")
	run("", "Warning: cannot read the kubelet's pods directory", "status")
	run("", "by the method remove, and offered again", "check", "--config-dir", n.Config.ConfigDir)
	run("", "1 of 1 volumes would not be wiped", "check", "--config-dir", t.TempDir(), "-o", "json")
	testkit.Must(t, agent.Process.Signal(syscall.SIGTERM))
	testkit.Must(t, agent.Wait())
}

// testCheckOnHost runs the migration check outside the provisioner's pod, where the mountDir does not exist.
func testCheckOnHost(t *testing.T, c *Cluster) {
	n := c.NewNode(t)
	n.HostDir = n.Dir
	disktest.Tmpfs(t, n.Path("a"))
	n.upstreamPV("a", "64Mi")
	classes := n.Class + ": {hostDir: " + n.Dir + ", mountDir: /only/in/the/pod}"
	n.Set("storageClassMap", classes)
	check := func(want string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "/proc/self/exe", append([]string{"check"}, args...)...)
		cmd.Args[0], cmd.Env = asCommand, []string{"MY_NODE_NAME=" + n.Object.Name, "KUBECONFIG=" + c.Kubeconfig()}
		if out, err := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%v: %v\n%s\nwant %q", args, err, out, want)
		}
	}
	check("name the provisioner's ConfigMap with --configmap")

	meta := metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: n.Class}
	_, err := c.Client.CoreV1().ConfigMaps(meta.Namespace).Create(t.Context(),
		&v1.ConfigMap{ObjectMeta: meta, Data: map[string]string{"storageClassMap": classes}}, metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = c.Client.CoreV1().Pods(meta.Namespace).Create(t.Context(), &v1.Pod{ObjectMeta: meta, Spec: v1.PodSpec{
		NodeName:   n.Object.Name,
		Containers: []v1.Container{{Name: "provisioner", Image: "none", VolumeMounts: []v1.VolumeMount{{Name: "config", MountPath: "/etc/provisioner/config/"}}}},
		Volumes: []v1.Volume{{Name: "config", VolumeSource: v1.VolumeSource{
			ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: meta.Name}},
		}}},
	}}, metav1.CreateOptions{})
	testkit.Must(t, err)

	const wiped = "by the method remove, and offered again"
	check(wiped)
	check(wiped, "--configmap", "default/"+meta.Name)
	check(wiped, "--config-dir", n.Config.ConfigDir)
	check("want NAMESPACE/NAME", "--configmap", meta.Name)
}
