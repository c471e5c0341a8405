package failedlogs

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func newPod(t *testing.T, meta string) *v1.Pod {
	t.Helper()
	pod := new(v1.Pod)
	text := "{metadata: {" + meta + "}, spec: {nodeName: n1, initContainers: [{name: i}], containers: [{name: c}]}}"
	if err := yaml.UnmarshalStrict([]byte(text), pod); err != nil {
		t.Fatal(err)
	}
	return pod
}

func ownedBy(kind, name string) string {
	return fmt.Sprintf("ownerReferences: [{kind: %s, name: %s, controller: true}]", kind, name)
}

func TestSelect(t *testing.T) {
	type runs = []observed.ContainerStatus
	running := func(name string, age time.Duration) observed.ContainerStatus {
		return observed.ContainerStatus{Name: name, State: observed.Running, StartedAt: now.Add(-age), SandboxID: "s", LogPath: "log"}
	}
	exited := func(name string, code int32, ago time.Duration) observed.ContainerStatus {
		return observed.ContainerStatus{Name: name, State: observed.Exited, ExitCode: code, FinishedAt: now.Add(-ago), SandboxID: "s", LogPath: "log"}
	}
	beforeReboot := exited("c", 255, time.Minute)
	beforeReboot.SandboxID = "old"
	job := ownedBy("Job", "j")

	for name, tc := range map[string]struct {
		meta, reason string
		policy       v1.RestartPolicy
		unready      bool
		runs         runs
		want         string
	}{
		"healthy":                 {runs: runs{running("c", time.Hour), exited("i", 0, time.Hour)}},
		"never started":           {unready: true},
		"crash loop":              {runs: runs{exited("c", 2, 0), exited("c", 1, time.Minute)}, want: "c exited with code 2"},
		"between two crashes":     {runs: runs{running("c", time.Second), exited("c", 1, time.Minute)}, want: "c exited with code 1"},
		"recovered":               {runs: runs{running("c", time.Hour), exited("c", 1, time.Hour)}},
		"after a reboot":          {runs: runs{running("c", time.Second), beforeReboot}},
		"keeps finishing":         {runs: runs{exited("c", 0, 0)}, want: "c exited with code 0"},
		"init container fails":    {runs: runs{exited("i", 1, 0)}, want: "i exited with code 1"},
		"starting":                {unready: true, runs: runs{running("c", time.Second)}},
		"does not become ready":   {unready: true, runs: runs{running("c", time.Minute)}, want: "c was not ready"},
		"crashes, and then hangs": {unready: true, runs: runs{running("c", time.Minute), exited("c", 1, time.Minute)}, want: "c exited with code 1, c was not ready"},
		"evicted":                 {reason: reason.Evicted, runs: runs{running("c", time.Hour)}, want: "c was evicted"},
		"deadline":                {reason: reason.DeadlineExceeded, runs: runs{running("c", time.Hour)}, want: "c exceeded its deadline"},
		"Job fails":               {meta: job, policy: v1.RestartPolicyNever, runs: runs{exited("c", 3, 0)}, want: "c exited with code 3"},
		"Job succeeds":            {meta: job, policy: v1.RestartPolicyOnFailure, runs: runs{exited("c", 0, 0), running("i", time.Hour), exited("c", 1, time.Minute)}},
		"Job is stopped":          {meta: job, policy: v1.RestartPolicyNever, runs: runs{running("c", time.Hour)}, want: "c was stopped before it finished"},
		"host shuts down":         {meta: job, policy: v1.RestartPolicyNever, reason: reason.Terminated, runs: runs{running("c", time.Hour)}},
	} {
		t.Run(name, func(t *testing.T) {
			pod := newPod(t, tc.meta)
			pod.Spec.RestartPolicy = cmp.Or(tc.policy, v1.RestartPolicyAlways)
			sandbox := &runtimeapi.PodSandboxStatus{Id: "s", State: runtimeapi.PodSandboxState_SANDBOX_READY}
			var got []string
			for _, run := range Select(Termination{
				Pod:      pod,
				Observed: &observed.Status{Sandboxes: []*runtimeapi.PodSandboxStatus{sandbox}, Containers: tc.runs},
				Reported: v1.PodStatus{ContainerStatuses: []v1.ContainerStatus{{Name: "c", Ready: !tc.unready}}},
				Reason:   tc.reason,
				Time:     now,
			}) {
				got = append(got, run.Container+" "+run.Cause)
			}
			if got := strings.Join(got, ", "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestOwners(t *testing.T) {
	for meta, want := range map[string]string{
		"name: bare": "[]",
		"name: web-n1, annotations: {kubernetes.io/config.source: file}":      "[{Pod web}]",
		ownedBy("ReplicaSet", "web-5f") + ", labels: {pod-template-hash: 5f}": "[{ReplicaSet web-5f} {Deployment web}]",
		ownedBy("ReplicaSet", "web-5f"):                                       "[{ReplicaSet web-5f}]",
		ownedBy("Job", "backup-29453760"):                                     "[{Job backup-29453760} {CronJob backup}]",
		ownedBy("Job", "migrate-2"):                                           "[{Job migrate-2}]",
	} {
		if got := fmt.Sprint(ownersOf(newPod(t, meta))); got != want {
			t.Errorf("%s: got %s, want %s", meta, got, want)
		}
	}
}

// save stores a log of a workload. IDs must sort by time.
func save(t *testing.T, s *Store, workload string, id int, log string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "0.log")
	if err := os.WriteFile(path, []byte(log), 0o600); err != nil {
		t.Fatal(err)
	}
	run := Run{Owners: []Owner{{"CronJob", workload}}, ContainerID: fmt.Sprint(id), Ended: now.Add(time.Duration(id) * time.Second), Path: path}
	if err := s.Save(run); err != nil {
		t.Fatal(err)
	}
}

func list(t *testing.T, dir string) (ids []string) {
	t.Helper()
	runs, err := List(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, run := range runs {
		ids = append(ids, run.ContainerID)
	}
	return ids
}

func TestLimitIsShared(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "failed")
	if got := list(t, dir); got != nil {
		t.Errorf("before the first failure: got %q", got)
	}
	s := NewStore(dir, os.Open)
	s.limit = 4 * minCharge
	save(t, s, "rare", 0, "line\n")
	for name, content := range map[string]string{".tmp-1.log-1": "{}\n", "damaged.log": "{\n", "empty.log": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for id := 1; id <= 11; id++ {
		save(t, s, "frequent", id, "line\n")
	}
	save(t, s, "frequent", 11, "line\n") // as after a restart of the kubelet
	if got, want := list(t, dir), []string{"0", "9", "10", "11"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if entries, _ := os.ReadDir(dir); len(entries) != 4 {
		t.Errorf("the directory has %v", entries)
	}

	save(t, s, "large", 12, strings.Repeat("x", 2*minCharge))
	if got, want := list(t, dir), []string{"11", "12"}; !slices.Equal(got, want) {
		t.Errorf("after a large log: got %q, want %q", got, want)
	}
}

func TestOnlyTheEndIsRetained(t *testing.T) {
	dir := t.TempDir()
	const line = "a line of the log\n"
	save(t, NewStore(dir, os.Open), "w", 1, strings.Repeat(line, runLimit/8)+"last\n")
	content, err := os.ReadFile(filepath.Join(dir, "1.log"))
	if err != nil {
		t.Fatal(err)
	}
	_, log, _ := strings.Cut(string(content), "\n")
	if len(log) > runLimit || !strings.HasPrefix(log, line) || !strings.HasSuffix(log, "last\n") {
		t.Errorf("got %d bytes that begin with %.30q", len(log), log)
	}
}
