//go:build guest

package guest_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// facts are what a node shows, without what is particular to it. A key is a path in a status or in the Summary,
// a file of a cgroup, or a series with its labels.
type facts map[string]string

// agreeTimeout bounds, by the machines' clocks, the time in which two nodes that have finished a step must agree.
// Upstream updates the cgroups of QoS classes once a minute.
const agreeTimeout = 100 * time.Second

// compare waits until the facts of both nodes match want, and then until they agree.
func (p nodePair) compare(observe func(*clusterNode) facts, want []string) {
	t := p[0].t
	t.Helper()
	var missing, differences []string
	check := func() {
		ours, theirs := observe(p[0]), observe(p[1])
		missing = slices.Concat(ours.missing(p[0].name, want), theirs.missing(p[1].name, want))
		differences = unaccepted(ours, theirs)
	}

	p.poll(waitTimeout, func() bool { check(); return len(missing) == 0 })
	if len(missing) == 0 && len(differences) > 0 {
		p.poll(agreeTimeout, func() bool { check(); return len(missing)+len(differences) == 0 })
	}

	if len(differences) > 0 {
		t.Errorf("the nodes differ:\n%s", strings.Join(differences, "\n"))
	}
	if len(missing) > 0 {
		t.Fatal(strings.Join(missing, "\n"))
	}
}

// poll calls done until it returns true, or the timeout has passed on both machines.
func (p nodePair) poll(timeout time.Duration, done func() bool) {
	clocks := func() [2]time.Duration {
		for _, n := range p {
			n.sh(":") // updates Uptime
		}
		return [2]time.Duration{p[0].m.Uptime(), p[1].m.Uptime()}
	}

	start := clocks()
	for began := time.Now(); !done(); began = time.Now() {
		time.Sleep(max(2*time.Second, min(time.Since(began), 10*time.Second)))
		if now := clocks(); min(now[0]-start[0], now[1]-start[1]) > timeout {
			return
		}
	}
}

// missing returns a message for each pattern that matches the end of no "KEY: VALUE".
func (f facts) missing(node string, patterns []string) (messages []string) {
	var lines strings.Builder
	for key, value := range f {
		fmt.Fprintf(&lines, "%s: %s\n", key, value)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile("(?m)" + pattern + "$").MatchString(lines.String()) {
			messages = append(messages, fmt.Sprintf("%s has no fact %s", node, pattern))
		}
	}
	return messages
}

// unaccepted returns the differences that neither a tolerance nor an accepted row explains.
func unaccepted(ours, theirs facts) (lines []string) {
	all := maps.Clone(ours)
	maps.Copy(all, theirs)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		a, b := ours.show(key), theirs.show(key)
		line := fmt.Sprintf("%s: Holdfast has %s, upstream %s", key, a, b)
		isAccepted := func(d acceptedDifference) bool { return d.line.MatchString(line) }
		if !agree(key, a, b) && !slices.ContainsFunc(accepted, isAccepted) {
			lines = append(lines, line)
		}
	}
	return lines
}

func (f facts) show(key string) string {
	if value, ok := f[key]; ok {
		return value
	}
	return "<nil>"
}

// agree reports whether two values are the same text, or quantities within the tolerance of their key.
func agree(key, a, b string) bool {
	x, errA := resource.ParseQuantity(a)
	y, errB := resource.ParseQuantity(b)
	if errA != nil || errB != nil {
		return a == b
	}
	for _, t := range tolerances {
		if t.keys.MatchString(key) {
			return math.Abs(x.AsApproximateFloat64()-y.AsApproximateFloat64()) <= t.absolute
		}
	}
	return x.Equal(y)
}

// statuses returns the status of the node and of its pods.
func (n *clusterNode) statuses() facts {
	n.t.Helper()
	nodes, err := n.admin.CoreV1().Nodes().List(n.t.Context(), metav1.ListOptions{FieldSelector: "metadata.name=" + n.name})
	testkit.Must(n.t, err)
	pods, err := n.admin.CoreV1().Pods(n.name).List(n.t.Context(), metav1.ListOptions{})
	testkit.Must(n.t, err)

	statuses := map[string]any{"pods": len(pods.Items)}
	for _, node := range nodes.Items {
		statuses["node"] = node.Status
	}
	for _, pod := range pods.Items {
		statuses[pod.Name] = pod.Status
		n.names[string(pod.UID)] = pod.Name
		n.names[strings.ReplaceAll(string(pod.UID), "-", "_")] = pod.Name // as in the name of a slice
		for _, c := range pod.Status.ContainerStatuses {
			n.names[strings.TrimPrefix(c.ContainerID, "containerd://")] = c.Name
			if last := c.LastTerminationState.Terminated; last != nil {
				n.names[strings.TrimPrefix(last.ContainerID, "containerd://")] = "previous"
			}
		}
	}
	text, err := json.Marshal(statuses)
	testkit.Must(n.t, err)
	return n.parseJSON(string(text))
}

// readCgroups prints the settings of the cgroups that a kubelet manages, and the OOM score of each container's first process.
const readCgroups = `cd /sys/fs/cgroup
set -f; settings=$(printf -- '--include=*.%s ' max min low high weight idle burst oom.group cpus mems); set +f
grep -rs '' kubepods.slice $settings || true # a cgroup can disappear
grep -s '' $settings runtime.slice/*.* system.slice/*.* || true
for scope in $(find kubepods.slice -name '*.scope'); do
	read pid <$scope/cgroup.procs && read score </proc/$pid/oom_score_adj && echo $scope/oom_score_adj:$score || true
done`

func (n *clusterNode) cgroups() facts {
	n.t.Helper()
	f := facts{}
	for line := range strings.Lines(n.withNames(n.sh(readCgroups))) {
		if file, value, _ := strings.Cut(strings.TrimSpace(line), ":"); value != "" {
			f[file] = value
		}
	}
	return f
}

// stats returns the Summary, and the usage series of the node and its pods.
func (n *clusterNode) stats() facts {
	n.t.Helper()
	f := n.parseJSON(`{"summary": ` + n.get("/stats/summary") + "}")
	for _, endpoint := range []string{"resource", "cadvisor"} {
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(strings.NewReader(n.withNames(n.get("/metrics/" + endpoint))))
		testkit.Must(n.t, err)
		for name, family := range families {
			for _, m := range family.GetMetric() {
				labels := model.LabelSet{}
				for _, l := range m.GetLabel() {
					labels[model.LabelName(l.GetName())] = model.LabelValue(l.GetValue())
				}
				if id, ok := labels["id"]; ok && id != "/" && !strings.HasPrefix(string(id), "/kubepods") {
					continue
				}
				maps.DeleteFunc(labels, func(_ model.LabelName, value model.LabelValue) bool { return value == "" })
				f[endpoint+":"+name+labels.String()] = strconv.FormatFloat(m.GetGauge().GetValue()+m.GetCounter().GetValue(), 'f', -1, 64)
			}
		}
	}
	return f
}

var (
	anyID     = regexp.MustCompile(`(sha256:)?[0-9a-f]{64}|[0-9a-f]{8}([-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}`)
	timestamp = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z`)
	sample    = regexp.MustCompile(`(available: |was using |current usage \()\d+([KM]i)?`)
)

// withNames replaces the node's name, times, UIDs, IDs, and the measured amounts in messages.
func (n *clusterNode) withNames(text string) string {
	text = anyID.ReplaceAllStringFunc(text, func(id string) string {
		switch name, known := n.names[id]; {
		case known:
			return name
		case strings.HasPrefix(id, "sha256:"):
			return id
		case len(id) == 64:
			return "sandbox"
		default:
			return "UUID"
		}
	})
	text = sample.ReplaceAllString(timestamp.ReplaceAllString(text, "TIME"), "${1}SAMPLE")
	// Upstream names the disk as the mount table does, which has /dev/root after a boot without an initramfs.
	return strings.NewReplacer(n.name, "NODE", "/dev/root", "/dev/nvme0n1").Replace(text)
}

// parseJSON returns the leaves of a document.
func (n *clusterNode) parseJSON(text string) facts {
	n.t.Helper()
	decoder := json.NewDecoder(strings.NewReader(n.withNames(text)))
	decoder.UseNumber()
	var document any
	testkit.Must(n.t, decoder.Decode(&document))
	f := facts{}
	f.add("", document)
	return f
}

func (f facts) add(path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for key, child := range v {
			f.add(strings.TrimPrefix(path+"."+key, "."), child)
		}
	case []any:
		for i, item := range v {
			f.add(fmt.Sprintf("%s[%v]", path, itemKey(item, i)), item)
		}
	case nil:
	default:
		f[path] = fmt.Sprint(v)
	}
}

// itemKey returns what identifies an item of a list, or else its index.
func itemKey(item any, index int) any {
	fields, isObject := item.(map[string]any)
	if !isObject {
		return item
	}
	if ref, ok := fields["podRef"].(map[string]any); ok {
		fields = ref
	}
	for _, name := range []string{"name", "type"} {
		if key, ok := fields[name]; ok {
			return key
		}
	}
	return index
}
