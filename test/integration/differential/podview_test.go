//go:build full

package differential

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

const (
	holdfastBinary    = "../../../bin/holdfast"
	compatibilityPage = "../../../docs/compatibility.md"
	observerImage     = "holdfast.local/observer:test"
)

// observerPod has no optional field, apart from one volume of each common kind.
const observerPod = `
metadata: {name: observer}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: ` + observerImage + `
    volumeMounts:
    - {name: disk, mountPath: /volumes/disk}
    - {name: memory, mountPath: /volumes/memory}
    - {name: config, mountPath: /volumes/config}
  volumes:
  - {name: disk, emptyDir: {}}
  - {name: memory, emptyDir: {medium: Memory}}
  - {name: config, configMap: {name: kube-root-ca.crt}}
`

// observerScript prints one line for each fact: a section, a key and a value, separated by spaces. The sysctls are
// those of the pod's namespaces, without the counters and random keys.
const observerScript = `
facts() { sed "s/^/$1 /"; }
account=/var/run/secrets/kubernetes.io/serviceaccount
tr '\0' '\n' </proc/1/environ | sed 's/=/ /' | facts env
awk '{ print $5, $6, ($7 == "-" ? "private" : "propagated"), $(NF-2) }' /proc/1/mountinfo | facts mount
awk '$(NF-2) == "tmpfs" { print $5, $NF }' /proc/1/mountinfo | facts tmpfs
stat -L -c '%n %A %u:%g' /etc/* /dev/* /volumes/* /volumes/config/* $account $account/* | facts file
grep . /etc/hostname /etc/hosts $account/namespace | sed 's/:/ /' | facts content
facts resolv.conf </etc/resolv.conf
sed -n 's/^Max \([a-z]*\) \([a-z]*\) \{0,1\}\([a-z]*\) /\1-\2\3 /p' /proc/1/limits | facts limit
grep -E '^(Umask|Uid|Gid|Groups|SigBlk|SigIgn|Cap...|NoNewPrivs|Seccomp|Cpus_allowed_list):' /proc/1/status | sed 's/:/ /' | facts process
echo "process oom_score_adj $(cat /proc/1/oom_score_adj)"
cd /sys/fs/cgroup
grep -s . cpu/cpu.shares cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes pids/pids.max cpu.weight cpu.max memory.max pids.max | sed 's/:/ /' | facts cgroup
cd /proc/sys
grep -rs . net user fs/mqueue kernel/hostname kernel/domainname kernel/msg* kernel/sem kernel/shm* |
	grep -Ev '_count:|_key:|_secret:' | sed 's/:/ /' | facts sysctl
echo "token encoded $(cat $account/token)"
echo end
exec sleep 1d
`

// A view contains what a pod sees. A key is a section and a name, such as "env HOSTNAME".
type view map[string]string

// TestPodSeesWhatItWouldUpstream runs one pod on a standalone node, and under upstream's kubelet and control
// plane. It fails on a difference that the compatibility page does not list, and on a listed one that is gone.
//
// Both nodes have the bundled containerd. The DNS records are compared to CoreDNS's in package clusterdns.
func TestPodSeesWhatItWouldUpstream(t *testing.T) {
	testenv.Need(t, upstreamKubelet, "unshare", "busybox")
	// Under nohup, upstream's containers would inherit SIGHUP as ignored. A handled signal is reset by exec.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	resolvConf := writeResolvConf(t)
	cluster := joined.Start(t, joined.Config{})
	startUpstream(t, cluster, func(cfg *v1beta1.KubeletConfiguration) { // as kubeadm sets them
		cfg.ClusterDNS, cfg.ClusterDomain, cfg.ResolverConfig = []string{"10.96.0.10"}, "cluster.local", &resolvConf
		cfg.EvictionHard["memory.available"] = "100Mi" // the size of a tmpfs follows the allocatable memory
	})
	theirs := observePod(t, cluster.Admin, cluster.Instance)
	client, in := startStandalone(t, cluster.Name, resolvConf)
	ours := observePod(t, client, in)

	listed := listedDifferences(t)
	unseen := sets.KeySet(listed)
	for _, key := range sets.List(sets.KeySet(ours).Union(sets.KeySet(theirs))) {
		if ours[key] == theirs[key] {
			continue
		}
		isListed := false
		for text, pattern := range listed {
			if pattern.MatchString(key) {
				isListed = true
				unseen.Delete(text)
			}
		}
		if !isListed {
			t.Errorf("%s: Holdfast has %q, upstream %q, and %s does not list it", key, ours[key], theirs[key], compatibilityPage)
		}
	}
	for _, text := range sets.List(unseen) {
		t.Errorf("%s lists %q, which does not differ", compatibilityPage, text)
	}
	t.Logf("compared %d facts", len(ours))
}

// listedDifferences returns the patterns in the first column of the page's table, by their text.
func listedDifferences(t *testing.T) map[string]*regexp.Regexp {
	t.Helper()
	page, err := os.ReadFile(compatibilityPage)
	testkit.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## What a pod sees\n")
	section, _, _ = strings.Cut(section, "\n## ")

	patterns := map[string]*regexp.Regexp{}
	for _, row := range re("(?m)^\\| (\\S+) `([^`]+)` \\|").FindAllStringSubmatch(section, -1) {
		text := row[1] + " " + row[2]
		patterns[text] = re("^" + strings.ReplaceAll(regexp.QuoteMeta(text), `\*`, ".*") + "$")
	}
	return patterns
}

// writeResolvConf returns a resolv.conf for both hosts. Nothing queries its server.
func writeResolvConf(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "holdfast-resolv-") //nolint:usetesting // the DNS server drops its privileges, and only root can read t.TempDir
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, os.RemoveAll(dir)) })
	testkit.Must(t, os.Chmod(dir, 0o755))
	path := filepath.Join(dir, "resolv.conf")
	testkit.Must(t, os.WriteFile(path, []byte("nameserver 127.0.0.9\nsearch home.test\noptions edns0\n"), 0o644))
	return path
}

// startStandalone runs "holdfast up" until the test ends.
func startStandalone(t *testing.T, name, resolvConf string) (kubernetes.Interface, *instance.Instance) {
	t.Helper()
	testkit.DependOn(t, holdfastBinary)
	root, config := t.TempDir(), filepath.Join(t.TempDir(), "node.yaml")
	testkit.WriteFile(t, config, "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, standardPaths: false, kubelet: {resolvConf: "+resolvConf+"}}")
	t.Cleanup(func() { mustRun(t, holdfastBinary, "--root-dir", root, "uninstall", "--yes") })
	mustRun(t, holdfastBinary, "--root-dir", root, "up", "--detach", "--config", config, "--node-name", name, "--api-port", "0", "--kubelet-port", "0")

	in, err := instance.Open(root)
	testkit.Must(t, err)
	api, err := clientcmd.BuildConfigFromFlags("", in.Kubeconfig())
	testkit.Must(t, err)
	client, err := kubernetes.NewForConfig(api)
	testkit.Must(t, err)
	return client, in
}

func mustRun(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
}

// busyboxFiles returns the files of an image with the host's busybox and these applets.
func busyboxFiles(t *testing.T, applets ...string) map[string]ociimage.File {
	t.Helper()
	path, err := exec.LookPath("busybox")
	testkit.Must(t, err)
	busybox, err := os.ReadFile(path)
	testkit.Must(t, err)
	files := map[string]ociimage.File{"/bin/busybox": {Mode: 0o755, Content: busybox}}
	for _, applet := range applets {
		files["/bin/"+applet] = ociimage.File{Mode: fs.ModeSymlink | 0o777, Content: []byte("busybox")}
	}
	return files
}

func importImage(t *testing.T, in *instance.Instance, image ociimage.Image) {
	t.Helper()
	var data bytes.Buffer
	_, err := ociimage.Build(&data, image)
	testkit.Must(t, err)
	archive := filepath.Join(t.TempDir(), "image.tar")
	testkit.WriteFile(t, archive, data.String())
	ctr := filepath.Join(testenv.RuntimeDir(t), "ctr")
	mustRun(t, ctr, "--address", in.Run("containerd.sock"), "--namespace", "k8s.io", "images", "import", archive)
}

// observePod runs observerPod on a node, and returns what it sees. The addresses that each node chooses for
// itself are replaced by names, and the API's port by its default.
func observePod(t *testing.T, client kubernetes.Interface, in *instance.Instance) view {
	t.Helper()
	ctx, pods := t.Context(), client.CoreV1().Pods(metav1.NamespaceDefault)
	importImage(t, in, ociimage.Image{
		Refs: []string{observerImage}, Files: busyboxFiles(t, "sh", "awk", "cat", "grep", "sed", "sleep", "stat", "tr"),
		Cmd: []string{"sh", "-c", observerScript}, Env: []string{"PATH=/bin"},
	})
	pod := &v1.Pod{}
	testkit.Must(t, yaml.UnmarshalStrict([]byte(observerPod), pod))
	testkit.Eventually(t, "the pod is accepted", func() error { // its service account may not exist yet
		_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
		return err
	})

	var output []byte
	var podIP string
	testkit.Eventually(t, "the pod has printed its facts", func() error {
		running, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		podIP = running.Status.PodIP
		output, err = pods.GetLogs(pod.Name, &v1.PodLogOptions{}).DoRaw(ctx)
		if podIP == "" || !bytes.HasSuffix(output, []byte("\nend\n")) {
			return errors.Join(err, fmt.Errorf("status %+v, output %q", running.Status, output))
		}
		return nil
	})

	api, err := client.CoreV1().Services(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	testkit.Must(t, err)
	apiPort := api.Spec.Ports[0].TargetPort.String()
	names := strings.NewReplacer(podIP, "POD-IP", api.Spec.ClusterIP, "API-IP", "_PORT_"+apiPort+"_", "_PORT_6443_")
	return parseView(t, names.Replace(string(output)))
}

// parseView parses the output of observerScript. The values of a repeated key are joined.
func parseView(t *testing.T, output string) view {
	t.Helper()
	v := view{}
	for line := range strings.Lines(strings.TrimSuffix(output, "end\n")) {
		words := strings.Fields(line)
		if len(words) < 2 {
			t.Fatalf("the pod has printed %q", line)
		}
		v[words[0]+" "+words[1]] += strings.Join(words[2:], " ") + ";"
	}
	v.decodeToken(t)

	// Two pods that see nothing would agree.
	for _, key := range []string{
		"env KUBERNETES_SERVICE_HOST", "mount /dev/shm", "tmpfs /dev/shm", "file /etc/hosts", "content /etc/hosts", "resolv.conf search",
		"limit open-files", "process CapEff", "sysctl net/ipv4/ip_unprivileged_port_start", "token kubernetes.io.pod.name",
	} {
		if v[key] == "" {
			t.Fatalf("no fact %q among %q", key, slices.Sorted(maps.Keys(v)))
		}
	}
	return v
}

// decodeToken replaces the service account token by the fields of its header and its claims.
func (v view) decodeToken(t *testing.T) {
	t.Helper()
	const key = "token encoded"
	parts := strings.Split(v[key], ".")
	if len(parts) != 3 {
		t.Fatalf("the token has %d parts", len(parts))
	}
	delete(v, key)

	fields := map[string]any{}
	for _, part := range parts[:2] {
		text, err := base64.RawURLEncoding.DecodeString(part)
		testkit.Must(t, err)
		testkit.Must(t, json.Unmarshal(text, &fields))
	}
	issued, _ := fields["iat"].(float64)
	v.addClaims("token ", fields, issued)
}

// addClaims adds nested claims. A time counts from the token's issue, and an identifier only has to be present.
func (v view) addClaims(prefix string, claims map[string]any, issued float64) {
	for name, claim := range claims {
		switch claim := claim.(type) {
		case map[string]any:
			v.addClaims(prefix+name+".", claim, issued)
		case float64:
			v[prefix+name] = fmt.Sprint(claim - issued)
		default:
			v[prefix+name] = fmt.Sprint(claim)
		}
		if slices.Contains([]string{"jti", "kid", "uid"}, name) {
			v[prefix+name] = "present"
		}
	}
}
