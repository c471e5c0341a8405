package podlogs

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

func TestLastFailure(t *testing.T) {
	var exits []journal.Exit
	for i, name := range []string{"a/c", "b/proxy", "c/init", "c/c", "c/c"} {
		pod, container, _ := strings.Cut(name, "/")
		exits = append(exits, journal.Exit{Pod: pod, PodUID: pod, Container: container, ContainerID: fmt.Sprint(i), Ended: time.Date(2026, 1, 1, 12, i, 0, 0, time.UTC)})
	}
	for name, tc := range map[string]struct{ previous, want string }{
		"no restart":         {"null", "[2 4] [b a]"},
		"the same run":       {`{containerID: "r://4"}`, "[] []"},
		"a later reboot":     {`{containerID: "r://5", finishedAt: "2026-01-02T00:00:00Z"}`, "[2 4] [b a]"},
		"an ancient failure": {`{containerID: "r://5", finishedAt: "2026-01-20T00:00:00Z"}`, "[] []"},
	} {
		pod, _ := decode(t, "{apiVersion: v1, kind: Pod, status: {containerStatuses: [{name: c, lastState: {terminated: "+tc.previous+"}}]}}").(*v1.Pod)
		last, earlier := LastFailure(exits, []*v1.Pod{pod})
		var ids []string
		for _, exit := range last {
			ids = append(ids, exit.ContainerID)
		}
		if got := fmt.Sprint(ids, earlier); got != tc.want {
			t.Errorf("%s: got %s, want %s", name, got, tc.want)
		}
	}
}

func TestHistory(t *testing.T) {
	second := func(n int) time.Time { return time.Date(2026, 1, 1, 12, 0, n, 0, time.UTC) }
	entry := func(n int, rest string) string { return second(n).Format(time.RFC3339) + " " + rest + "\n" }
	line := func(n int) string { return entry(n, fmt.Sprint("stdout F ", n)) }
	header := func(pod string, n int) string {
		return fmt.Sprintf(`{"namespace":"ns","pod":%q,"podUID":%[1]q,"container":"c","ended":%q}`+"\n", pod, second(n).Format(time.RFC3339))
	}
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	fmt.Fprint(w, line(6))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name, content string) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("journal/a.log", header("gone", 3)+line(1)+line(3))
	write("journal/b.log", header("p", 2)+entry(2, "stdout P 2"))
	write("journal/c.log", header("p", 4)+line(4))
	write("ns_p_p/c/9.log", line(4))
	write("ns_p_p/c/10.log.20260101-120006.gz", zipped.String())
	write("ns_p_p/c/10.log.20260101-120007", entry(7, "stdout P sev"))
	write("ns_p_p/c/10.log.20260101-120007.tmp", line(7))
	write("ns_p_p/c/10.log", entry(7, "stdout F en")+line(9)+line(30))
	write("ns_p_p/proxy/0.log", line(5)+entry(8, "stderr F 8 is too long"))

	exits, err := journal.List(filepath.Join(dir, "journal"))
	if err != nil {
		t.Fatal(err)
	}
	pod, _ := decode(t, "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: ns, uid: p}, status: {containerStatuses: [{name: c}, {name: proxy}, {name: new}]}}").(*v1.Pod)
	read := func(cfg Config) (string, error) {
		var got []string
		cfg.MaxLine = 6
		cfg.Emit = func(line Line) error {
			got = append(got, line.Text)
			return nil
		}
		err := History{Dir: dir, Pods: []*v1.Pod{pod}, Exits: exits, Until: second(20)}.Read(t.Context(), cfg)
		return strings.Join(got, ","), err
	}
	for want, cfg := range map[string]Config{
		"1,2,3,4,5,6,seven,8 is t…,9": {},
		"3,8 is t…,9":                 {Tail: new(int64(1))},
		"4,6,seven,9":                 {Since: second(4), Container: "c"},
	} {
		if got, err := read(cfg); err != nil || got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}

	write("ns_p_p/c/10.log.20260101-120006.gz", "damaged")
	if got, err := read(Config{Container: "c"}); err == nil || got != "1,2,3,4,seven,9" {
		t.Errorf("got %q, %v; want the other files and an error", got, err)
	}
}
