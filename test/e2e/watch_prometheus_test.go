//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const monitoringExamples = "../../examples/monitoring"

// monitoringTool returns the path of the one file in bin/tools that matches a pattern.
func monitoringTool(t *testing.T, pattern string) string {
	t.Helper()
	found := glob(t, mustAbs(filepath.Join(binDir, "tools", pattern)))
	if len(found) != 1 {
		t.Fatalf(`found %q for %s (run "make e2e", which installs it)`, found, pattern)
	}
	return found[0]
}

// TestPrometheus runs the example with the real Prometheus, and evaluates the queries of the how-to.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	prometheus := monitoringTool(t, "prometheus")
	host := newIsolatedHost(t)
	n := host.startNode(t)
	manifest := read(t, monitoringExamples+"/prometheus.yaml")
	image := regexp.MustCompile(`image: (\S+)`).FindStringSubmatch(manifest)[1]
	n.importImage(ociimage.Image{Refs: []string{image}, Files: programFiles(t, map[string]string{"/prometheus-bin": prometheus}), Entrypoint: []string{"/prometheus-bin"}})
	n.write("prometheus.yaml", strings.Replace(manifest, "scrape_interval: 15s", "scrape_interval: 5s", 1))
	n.write("broken.yaml", "a problem to report")

	get := func(path string) (string, error) {
		ip, err := n.tryKubectl("", "-n", "monitoring", "get", "pods", "-o", "jsonpath={..status.podIP}")
		if err != nil || ip == "" {
			return "", fmt.Errorf("the pod has no address: %w", err)
		}
		return host.host.getURL(ip+":9090", "http://prometheus"+path)
	}
	queries := []string{`count(up == 1) == 4`, `kubelet_running_pods`, `apiserver_request_total`, `prometheus_build_info{namespace="monitoring"}`}
	rows := regexp.MustCompile("(?m)^\\| [^|]+ \\| `([^`]+)` \\|$").FindAllStringSubmatch(read(t, "../../docs/watch/prometheus.md"), -1)
	if len(rows) == 0 {
		t.Fatal("the how-to has no queries")
	}
	for _, row := range rows {
		queries = append(queries, row[1])
	}
	for _, query := range queries {
		n.eventually(query+" has a result", func() error {
			body, err := get("/api/v1/query?query=" + url.QueryEscape(query))
			if err != nil || strings.Contains(body, `"value"`) {
				return err
			}
			targets, _ := get("/api/v1/targets?state=active")
			return fmt.Errorf("%s; targets: %q", body, regexp.MustCompile(`"scrapeUrl":"[^"]*"|"lastError":"[^"]*"`).FindAllString(targets, -1))
		})
	}
	// Prometheus drops duplicate and out-of-order samples without failing the scrape.
	if body, err := get("/api/v1/query?query=" + url.QueryEscape(`{__name__=~"prometheus_target_scrapes_sample_.*"} > 0`)); err != nil || strings.Contains(body, `"value"`) {
		t.Errorf("samples were dropped: %s, %v", body, err)
	}
}

// TestNodeExporterValues checks that the example for kube-prometheus-stack hides each mount of a node from
// node-exporter, and none of the host's disks.
func TestNodeExporterValues(t *testing.T) {
	if !inPrivateVar(t) {
		return
	}
	flag := regexp.MustCompile(`--collector.filesystem.mount-points-exclude=(\S+)`).FindStringSubmatch(read(t, monitoringExamples+"/kube-prometheus-stack.yaml"))
	excluded := regexp.MustCompile(flag[1])
	for _, disk := range []string{"/", "/boot", "/mnt/disks/ssd1", "/var/log", instance.DefaultRoot} {
		if excluded.MatchString(disk) {
			t.Errorf("a disk at %s is excluded", disk)
		}
	}

	host := newIsolatedHost(t)
	before, err := mountinfo.GetMounts(nil)
	testkit.Must(t, err)
	n := host.startNode(t, "standardPaths: true")
	n.kubectlIn(claimAndPod("db", "16Mi", ""), "apply", "-f", "-")
	n.running("db")
	after, err := mountinfo.GetMounts(nil)
	testkit.Must(t, err)

	var checked []string
	for _, m := range after {
		isOld := slices.ContainsFunc(before, func(old *mountinfo.Info) bool { return old.ID == m.ID })
		if isOld || m.FSType == "nsfs" { // node-exporter excludes that type by default
			continue
		}
		point := strings.Replace(m.Mountpoint, n.root, instance.DefaultRoot, 1)
		checked = append(checked, point)
		if !excluded.MatchString(point) {
			t.Errorf("node-exporter would report the node's mount %s", point)
		}
	}
	if !slices.Contains(checked, "/var/log/pods") {
		t.Errorf("the mounts of the node were not found: %q", checked)
	}
}

// collectorPod is rsyslog as a node's collector usually runs: it follows /var/log/containers, and adds
// each pod's metadata from the API.
const collectorPod = `apiVersion: v1
kind: ConfigMap
metadata: {name: collector}
data:
  rsyslog.conf: |
    module(load="imfile")
    module(load="mmkubernetes" tokenfile="/var/run/secrets/kubernetes.io/serviceaccount/token" tls.cacert="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")
    input(type="imfile" file="/var/log/containers/*.log" tag="kubernetes" addMetadata="on")
    template(name="line" type="string" string="%$!kubernetes!pod_name% %$!kubernetes!labels!run% %msg%\n")
    action(type="mmkubernetes")
    action(type="omfile" file="/out/lines" template="line")
---
apiVersion: v1
kind: Pod
metadata: {name: collector}
spec:
  containers:
  - name: rsyslog
    image: holdfast.local/rsyslog:test
    command: [/rsyslogd, -n, -iNONE, -M/modules, -f/config/rsyslog.conf]
    env: [{name: LD_LIBRARY_PATH, value: "LIBRARIES"}]
    volumeMounts:
    - {name: logs, mountPath: /var/log, readOnly: true}
    - {name: config, mountPath: /config}
    - {name: out, mountPath: /out}
  volumes:
  - {name: logs, hostPath: {path: /var/log}}
  - {name: config, configMap: {name: collector}}
  - {name: out, hostPath: {path: /var/lib/collector, type: DirectoryOrCreate}}
`

// TestLogCollector runs the real rsyslog on the host, with the example, and in a pod.
func TestLogCollector(t *testing.T) {
	rsyslogd, modules := monitoringTool(t, "rsyslog/usr/sbin/rsyslogd"), monitoringTool(t, "rsyslog/usr/lib/*/rsyslog")
	if !inPrivateVar(t) {
		return
	}
	libraries := filepath.Dir(modules)
	t.Setenv("LD_LIBRARY_PATH", libraries)
	n := newIsolatedHost(t).startNode(t, "standardPaths: true")
	collected := func(file, want string) {
		t.Helper()
		n.eventually(file+" has the line", func() error {
			if lines, err := os.ReadFile(file); !regexp.MustCompile(want).Match(lines) {
				return errors.Join(err, fmt.Errorf("got %q", lines))
			}
			return nil
		})
	}

	testkit.Until(t, "the node provides its logs", func() bool { return len(glob(t, "/var/log/containers")) == 1 })
	onHost := exec.CommandContext(t.Context(), rsyslogd, "-n", "-iNONE", "-M"+modules, "-f"+mustAbs(monitoringExamples+"/rsyslog.conf"))
	onHost.Dir, onHost.Stderr = t.TempDir(), t.Output()
	testkit.StartChild(t, onHost)
	n.kubectl("run", "early", "--image=holdfast.local/demo:latest", "--restart=Never", "--", "echo", "first")
	collected("/var/log/pods.log", `(?m)^early_default_early \S+ stdout F first$`)

	files := programFiles(t, map[string]string{"/rsyslogd": rsyslogd})
	for _, name := range []string{"imfile.so", "mmkubernetes.so", "lmnet.so", "lmregexp.so"} {
		module := filepath.Join(modules, name)
		listing, _ := run(t, "", "ldd", module) // a missing library fails the pod
		for _, path := range regexp.MustCompile(`=> (/\S+)`).FindAllStringSubmatch(listing, -1) {
			files[path[1]] = ociimage.File{Mode: 0o755, Content: readBytes(t, path[1])}
		}
		files["/modules/"+name] = ociimage.File{Mode: 0o755, Content: readBytes(t, module)}
	}
	n.importImage(ociimage.Image{Refs: []string{"holdfast.local/rsyslog:test"}, Files: files})
	n.kubectl("create", "clusterrolebinding", "collector", "--clusterrole=view", "--serviceaccount=default:default")
	n.kubectlIn(strings.Replace(collectorPod, "LIBRARIES", libraries, 1), "apply", "-f", "-")
	n.running("collector")
	n.kubectl("run", "late", "--image=holdfast.local/demo:latest", "--restart=Never", "--", "echo", "second")
	collected("/var/lib/collector/lines", `(?m)^early early \S+ stdout F first$`)
	collected("/var/lib/collector/lines", `(?m)^late late \S+ stdout F second$`)
}
