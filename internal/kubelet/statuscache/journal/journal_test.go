package journal

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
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

// A world is one pod in a runtime, with the Recorder of the present kubelet process.
type world struct {
	dir      string
	pod      *v1.Pod
	status   observed.Status
	recorder *Recorder
	messages []string // of the failures that Observe has returned
}

// do performs one step of a scenario, which takes a second.
func (w *world) do(t *testing.T, step string) {
	time.Sleep(time.Second)
	verb, arg, _ := strings.Cut(step, ":")
	switch verb {
	case "kubelet":
		var store *Store
		if w.dir != "" {
			store = NewStore(w.dir, os.Open)
		}
		w.recorder = NewRecorder(store, slog.New(slog.DiscardHandler))
	case "sync":
		for _, e := range w.recorder.Observe(w.pod, &w.status) {
			w.messages = append(w.messages, strings.TrimPrefix(e.Message(), "Container c "))
		}
	case "report":
		exit := v1.ContainerState{Terminated: &v1.ContainerStateTerminated{ContainerID: "containerd://" + w.status.Containers[0].ID}}
		w.pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", LastTerminationState: exit}}
	case "signal":
		w.recorder.Signalling(w.pod.UID, w.status.Containers[0].ID, 30*time.Second)
	case "wait":
		time.Sleep(time.Hour)
	case "start":
		w.status.Containers = slices.Insert(w.status.Containers, 0, observed.ContainerStatus{
			ID: fmt.Sprint(len(w.status.Containers)), Name: "c", SandboxID: "s", State: observed.Running, CreatedAt: time.Now(), StartedAt: time.Now(),
		})
	case "exit":
		c := &w.status.Containers[0]
		c.State, c.FinishedAt = observed.Exited, time.Now()
		_, _ = fmt.Sscanf(arg, "%d,%s", &c.ExitCode, &c.Reason) // The reason is optional.
	case "interrupted":
		w.status.Containers[0].Interrupted = true
	case "follow":
		w.recorder.ExpectOOMKills(true)
		time.Sleep(time.Minute)
	case "oom":
		w.recorder.RecordOOMKill(arg)
	case "backdate":
		w.status.Containers[0].FinishedAt = w.status.Containers[0].StartedAt.Add(time.Millisecond)
	case "never-started":
		w.status.Containers[0].StartedAt = time.Time{}
	case "debug":
		w.pod.Spec.Containers[0].Name = "app"
		w.pod.Spec.EphemeralContainers = []v1.EphemeralContainer{{EphemeralContainerCommon: v1.EphemeralContainerCommon{Name: "c"}}}
	case "preempt":
		w.pod.Status.Conditions = []v1.PodCondition{{Type: v1.DisruptionTarget, Status: v1.ConditionTrue, Reason: v1.PodReasonPreemptionByScheduler}}
	case "stop":
		w.recorder.Stopping(w.pod.UID, w.status.Containers[0].ID, Ender(arg))
	case "terminate":
		w.recorder.Terminating(w.pod, &w.status, v1.PodStatus{Reason: arg, ContainerStatuses: []v1.ContainerStatus{{Name: "c", Ready: arg != "unready"}}})
	case "delete":
		w.pod.DeletionTimestamp, w.pod.DeletionGracePeriodSeconds = new(metav1.NewTime(time.Now().Add(time.Minute))), new(int64(60))
	case "sandbox-ends":
		w.status.Sandboxes[0].State = runtimeapi.PodSandboxState_SANDBOX_NOTREADY
	case "job":
		w.pod = newPod(t, ownedBy("Job", "j"))
		w.pod.Spec.RestartPolicy = v1.RestartPolicyNever
	default:
		t.Fatalf("unknown step %q", step)
	}
}

func TestCauses(t *testing.T) {
	const crashed = "itself: exited with code 1"
	for name, tc := range map[string]struct{ steps, want string }{
		"healthy":                        {"wait", ""},
		"crash":                          {"exit:1 sync start", crashed},
		"segmentation fault":             {"exit:139", "itself: exited with code 139 (SIGSEGV)"},
		"kill -9":                        {"exit:137", "signal: exited with code 137 (SIGKILL)"},
		"out of memory":                  {"exit:137,OOMKilled", "kernel: ran out of memory"},
		"out of memory, exit code 0":     {"oom:/pod/0 exit:0,OOMKilled", "kernel: ran out of memory"},
		"an OOM kill without its cgroup": {"follow oom exit:1,OOMKilled", "kernel: ran out of memory"},
		"an exit long after an OOM kill": {"follow oom:/pod/0 wait exit:0,OOMKilled", "itself: exited with code 0"},
		"an OOM kill in another cgroup":  {"follow oom:/pod/7 exit:1,OOMKilled", crashed},
		"no kernel log, exit code 1":     {"exit:1,OOMKilled", "kernel: ran out of memory"},
		"no kernel log, exit code 0":     {"exit:0,OOMKilled", "itself: exited with code 0"},
		"a Job's child is OOM-killed":    {"job oom:/pod/0 exit:0,OOMKilled", "kernel: ran out of memory"},
		"rollout after an OOM kill":      {"delete terminate kubelet exit:0,OOMKilled", ""},
		"reboot after an OOM kill":       {"kubelet exit:0,OOMKilled sandbox-ends", ""},
		"a server finishes":              {"exit:0", "itself: exited with code 0"},
		"crash loop":                     {"exit:1 sync start exit:1 sync kubelet sync start exit:1", crashed + ", 3 times"},
		"two crashes":                    {"exit:1 sync start wait exit:1", crashed + "; " + crashed},
		"liveness":                       {"stop:livenessProbe exit:0 start", "livenessProbe: was killed because its liveness probe failed"},
		"deleted during a probe's kill":  {"stop:startupProbe delete terminate exit:137", "startupProbe: was killed because its startup probe failed"},
		"the probe fails after a crash":  {"exit:1 stop:livenessProbe", crashed},
		"restart on request":             {"stop:request exit:143 start", ""},
		"rollout":                        {"delete terminate exit:137 sandbox-ends", ""},
		"rollout across two kubelets":    {"delete terminate kubelet exit:143", ""},
		"crash just before a rollout":    {"exit:1 delete terminate sandbox-ends", crashed},
		"rollout of a starting pod":      {"delete terminate:unready exit:143", ""},
		"rollout of an unready pod":      {"wait delete terminate:unready exit:143", "request: was not ready"},
		"evicted":                        {"terminate:Evicted stop:request exit:0 sandbox-ends", "eviction: was evicted"},
		"preempted":                      {"preempt delete terminate exit:143", "eviction: was evicted: a pod of higher priority needed its place"},
		"shutdown during a preemption":   {"preempt terminate:Terminated exit:143 sandbox-ends", ""},
		"the start fails":                {"exit:128,StartError never-started", "runtime: could not be started"},
		"the postStart hook fails":       {"stop:postStartHook exit:137", "postStartHook: was killed because its postStart hook failed"},
		"a debugging shell fails":        {"debug exit:1", ""},
		"deadline":                       {"terminate:DeadlineExceeded exit:137", "deadline: exceeded its deadline"},
		"crash without a kubelet":        {"exit:1 kubelet", crashed},
		"reboot":                         {"kubelet exit:255,Unknown sandbox-ends", ""},
		"crash, and then a reboot":       {"exit:1 sync start kubelet exit:255,Unknown sandbox-ends", crashed},
		"the shim dies":                  {"kubelet sync exit:137 sandbox-ends", "sandbox: ended because its pod's sandbox died"},
		"the exit is seen late":          {"sandbox-ends sync stop:request exit:255 backdate", "sandbox: ended because its pod's sandbox died"},
		"the shim's death is seen late":  {"exit:255 sync sandbox-ends", "sandbox: ended because its pod's sandbox died"},
		"so is its cleanup":              {"exit:137 sync sandbox-ends", "sandbox: ended because its pod's sandbox died"},
		"255 long before a shim dies":    {"exit:255 sync wait sandbox-ends", "itself: exited with code 255"},
		"Job fails with 255":             {"job exit:255 sync terminate sandbox-ends", "itself: exited with code 255"},
		"the sandbox dies":               {"sandbox-ends sync stop:request exit:0", "sandbox: ended because its pod's sandbox died"},
		"stopped by another process":     {"exit:143 interrupted", ""},
		"Job is interrupted":             {"job kubelet exit:0 interrupted sandbox-ends", "request: was stopped before it finished"},
		"Job succeeds":                   {"job exit:0", ""},
		"Job fails":                      {"job exit:1", crashed},
		"Job is deleted":                 {"job delete terminate exit:143", "request: was stopped before it finished"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{dir: filepath.Join(t.TempDir(), "journal"), pod: newPod(t, "name: p")}
				w.pod.Spec.RestartPolicy = v1.RestartPolicyAlways
				w.status.Sandboxes = []*runtimeapi.PodSandboxStatus{{Id: "s"}}
				// Neither another sync nor another process may change the result.
				for step := range strings.FieldsSeq("kubelet start sync " + tc.steps + " sync sync kubelet sync") {
					w.do(t, step)
				}
				var got []string
				for _, e := range Entries(w.recorder.Exits()) {
					got = append(got, string(e.EndedBy)+":"+strings.TrimPrefix(e.Summary(), "container c"))
				}
				if got := strings.Join(got, "; "); got != tc.want {
					t.Errorf("got %q, want %q", got, tc.want)
				}
				if _, err := os.Stat(w.dir); tc.want == "" && err == nil {
					t.Error("the journal was written without a failure")
				}
			})
		})
	}
}

func TestFailuresAreReportedOnce(t *testing.T) {
	const crashed = "exited with code 1"
	for name, tc := range map[string]struct{ steps, want string }{
		"crash loop":                    {"exit:1 sync start exit:1", crashed + " | " + crashed},
		"crash without a kubelet":       {"exit:1 kubelet", crashed},
		"in the status before the sync": {"exit:1 report", crashed},
		"out of memory":                 {"exit:137,OOMKilled", "ran out of memory; exit code 137 (SIGKILL)"},
		"a probe, after a child's OOM kill": {
			"oom:/pod/0 stop:livenessProbe signal wait exit:137,OOMKilled", "was killed because its liveness probe failed; exit code 137 (SIGKILL)",
		},
		"a hook":                            {"stop:postStartHook exit:143", "was killed because its postStart hook failed; exit code 143 (SIGTERM)"},
		"a stop times out":                  {"delete terminate signal wait exit:137", "was killed because it did not stop within its grace period; exit code 137 (SIGKILL)"},
		"a stop with SIGKILL as its signal": {"delete terminate signal exit:137", ""},
		"rollout":                           {"delete terminate signal exit:143", ""},
		"rollout of an unready pod":         {"wait delete terminate:unready signal exit:143", ""},
		"Job succeeds":                      {"job exit:0", ""},
		"the shim's death is seen late":     {"exit:255 sync sandbox-ends", "exited with code 255"},
	} {
		for mode, dir := range map[string]string{"cluster": "", "standalone": t.TempDir()} {
			t.Run(mode+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := &world{dir: dir, pod: newPod(t, "name: p")}
					w.pod.Spec.RestartPolicy = v1.RestartPolicyAlways
					w.status.Sandboxes = []*runtimeapi.PodSandboxStatus{{Id: "s"}}
					for step := range strings.FieldsSeq("kubelet start sync " + tc.steps + " sync sync report kubelet sync") {
						w.do(t, step)
					}
					if got := strings.Join(w.messages, " | "); got != tc.want {
						t.Errorf("got %q, want %q", got, tc.want)
					}
				})
			})
		}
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
	run := Exit{Owners: []Owner{{"CronJob", workload}}, ContainerID: fmt.Sprint(id), Ended: now.Add(time.Duration(id) * time.Second), Path: path}
	if err := s.Add(run); err != nil {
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
	save(t, s, "rare", 0, "line\n")
	for name, content := range map[string]string{".tmp-1.log-1": "{}\n", "damaged.log": "{\n", "empty.log": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s = NewStore(dir, os.Open)
	s.limit = 4 * minCharge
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

	save(t, s, "large", 12, strings.Repeat("x", minCharge))
	if got, want := list(t, dir), []string{"0", "11", "12"}; !slices.Equal(got, want) {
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
	if len(log) > runLimit {
		t.Errorf("got %d bytes, want at most %d", len(log), runLimit)
	}
	if !strings.HasPrefix(log, line) {
		t.Errorf("the log begins with %.30q, want a whole line", log)
	}
	if !strings.HasSuffix(log, "last\n") {
		t.Errorf("the log ends with %q, want the last line", log[max(0, len(log)-30):])
	}
}

func TestCrashLoopsDisplaceNothing(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	var exits []Exit
	want := map[string]int{}
	for i := range 2000 {
		name := fmt.Sprint("loop", random.IntN(3))
		if i%100 == 0 {
			name = fmt.Sprint("rare", i)
		}
		want[name]++
		e := Exit{Pod: name, ContainerID: fmt.Sprint(i), Ended: now.Add(time.Duration(i) * time.Second), size: random.Int64N(runLimit)}.counted(exits)
		exits, _ = trim(exits, e, totalLimit)
		exits = append(exits, e)

		var total int64
		for _, e := range exits {
			total += e.charge()
		}
		entries := Entries(exits)
		switch {
		case total > totalLimit:
			t.Fatalf("after %d exits: got %d bytes, want at most %d", i+1, total, totalLimit)
		case len(entries) != len(want) || slices.ContainsFunc(entries, func(e Exit) bool { return e.Count != want[e.Pod] }):
			t.Fatalf("after %d exits: got %v, want the counts %v", i+1, entries, want)
		}
	}
	if retained, _ := trim(exits, Exit{Ended: now.Add(maxAge + time.Hour)}, totalLimit); len(retained) > 0 {
		t.Errorf("%d exits have not expired", len(retained))
	}
}

func TestOneNamespaceDisplacesNoExitOfAnother(t *testing.T) {
	now := time.Now()
	exits := []Exit{{Namespace: "shop", Pod: "db", ContainerID: "db", Ended: now, Count: 1}}
	for i := range 20 {
		e := Exit{Namespace: "user", Pod: fmt.Sprint(i), ContainerID: fmt.Sprint(i), Ended: now, Count: 1}
		exits, _ = trim(exits, e, 10*minCharge)
		exits = append(exits, e)
	}
	if len(exits) != 10 || exits[0].Namespace != "shop" {
		t.Errorf("got %v, want 10 exits, and first that of the namespace shop", exits)
	}
}

func writeFiles(t *testing.T, files map[string]string) (dir string) {
	dir = t.TempDir()
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestCrashAfterRotation(t *testing.T) {
	dir := writeFiles(t, map[string]string{"1.log.20260101-110000.gz": "zip", "1.log.20260101-120000": "a\n", "1.log": "b\n", "0.log": "other\n"})
	if log, err := NewStore("", os.Open).readLog(filepath.Join(dir, "1.log")); string(log) != "a\nb\n" || err != nil {
		t.Errorf("got %q, %v", log, err)
	}
}

func TestUnwritableDirectory(t *testing.T) {
	s := NewStore(filepath.Join(writeFiles(t, map[string]string{"file": ""}), "file"), os.Open)
	if err := s.Add(Exit{ContainerID: "1"}); err == nil || len(s.Exits()) != 1 {
		t.Errorf("got %v and %v, want an error and the exit", err, s.Exits())
	}
}

func TestFilesOfRelease040(t *testing.T) {
	dir := writeFiles(t, map[string]string{
		"old.log": `{"namespace":"ns","pod":"p","podUID":"u","container":"c","containerID":"old","cause":"was not ready","ended":"2026-01-01T11:00:00Z"}` + "\n",
	})
	s := NewStore(dir, os.Open)
	save(t, s, "w", 1, "")
	if got := list(t, dir); !slices.Equal(got, []string{"old", "1"}) || s.Exits()[0].Failed() {
		t.Errorf("got %q and %+v, want the old log, which is not known to be a failure", got, s.Exits())
	}
}
