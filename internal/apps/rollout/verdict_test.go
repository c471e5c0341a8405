package rollout

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A phase is the state of the new pod and of its surroundings for some time.
type phase struct {
	state    string
	duration time.Duration
	around   string
}

func (p phase) snapshot(now time.Time) *Snapshot {
	s := snapshotOf(2, podIn(p.state, "new", now), now)
	s.nodes = []v1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "node"}}}
	s.workloads[siblingObject] = &workload{}
	switch p.around {
	case "neighbour down":
		s.pods = append(s.pods, podIn("crashing", "db", now))
	case "sibling slow", "sibling crashing", "sibling no-image":
		pod := podIn(strings.TrimPrefix(p.around, "sibling "), "sibling", now)
		s.workloads[siblingObject] = &workload{desired: 1, deadline: 5 * time.Minute, current: []*v1.Pod{pod}}
	case "old pod ready":
		s.workloads[webObject].previous = []*v1.Pod{podIn("ready", "old", now)}
	case "liveness probe":
		s.workloads[webObject].template.Spec.Containers = []v1.Container{{LivenessProbe: &v1.Probe{PeriodSeconds: 10, FailureThreshold: 3}}}
	case "pressure":
		s.nodes = []v1.Node{{Spec: v1.NodeSpec{Taints: []v1.Taint{{Key: v1.TaintNodeDiskPressure}}}}}
	case "old pod stopping":
		old := podIn("slow", "old", now)
		old.DeletionTimestamp = new(metav1.NewTime(now.Add(time.Minute)))
		s.pods = append(s.pods, old)
		s.workloads[webObject].previous = []*v1.Pod{old}
	}
	return s
}

func TestVerdict(t *testing.T) {
	const second, minute, hour = time.Second, time.Minute, time.Hour
	for name, tc := range map[string]struct {
		phases []phase
		want   string
	}{
		"ready":                       {[]phase{{"ready", hour, ""}}, "succeeded after 1m0s"},
		"ready until its probe kills": {[]phase{{"ready", 62 * second, "liveness probe"}, {"crashing", hour, ""}}, "failed"},
		"no image":                    {[]phase{{"no-image", hour, ""}}, "failed after 46s: container c cannot start: ImagePullBackOff"},
		"no command":                  {[]phase{{"no-command", hour, ""}}, "failed after 46s: container c cannot start"},
		"too large":                   {[]phase{{"too-large", hour, ""}}, "failed after 46s: a pod cannot be scheduled"},
		"crashes":                     {[]phase{{"crashing", hour, ""}}, "failed after 1m0s: container c keeps exiting with code 1"},
		"a mistyped probe":            {[]phase{{"failing its probe", hour, ""}}, "failed after 1m0s: container c was killed because its liveness probe failed"},
		"a mistyped node":             {[]phase{{"other-node", hour, ""}}, `failed after 46s: a pod cannot be scheduled: node "typo" does not exist`},
		"a mistyped scheduler":        {[]phase{{"other-scheduler", hour, ""}}, `failed after 1m2s: a pod cannot be scheduled: scheduler "typo"`},
		"a busy scheduler":            {[]phase{{"unscheduled", 2 * minute, ""}, {"ready", hour, ""}}, "succeeded"},
		"ready between crashes":       {[]phase{{"crashing", 30 * second, ""}, {"ready", 40 * second, ""}, {"crashing", hour, ""}}, "failed after 1m10s"},
		"never ready":                 {[]phase{{"slow", hour, ""}}, "failed after 10m0s: no progress for 10m0s: container c runs, but is not ready"},
		"a slow migration":            {[]phase{{"slow", 9 * minute, ""}, {"ready", hour, ""}}, "succeeded after 10m0s"},
		"a slow pull":                 {[]phase{{"creating", 9 * minute, ""}, {"ready", hour, ""}}, "succeeded"},
		"a slow volume":               {[]phase{{"no-volume", 9 * minute, ""}, {"ready", hour, ""}}, "succeeded"},
		"a few crashes at the start":  {[]phase{{"crashing", 40 * second, ""}, {"ready", hour, ""}}, "succeeded"},
		"a registry that hiccups":     {[]phase{{"no-image", 30 * second, ""}, {"creating", minute, ""}, {"no-image", 30 * second, ""}, {"ready", hour, ""}}, "succeeded"},
		"the old pod holds the room":  {[]phase{{"too-large", 20 * minute, "old pod stopping"}, {"ready", hour, ""}}, "succeeded"},
		"crashes outlast pressure":    {[]phase{{"crashing", 5 * minute, "pressure"}, {"crashing", hour, ""}}, "failed after 6m0s"},
		"a neighbour is no excuse":    {[]phase{{"crashing", hour, "neighbour down"}}, "failed after 1m0s"},
		"a slow sibling":              {[]phase{{"crashing", 4 * minute, "sibling slow"}, {"crashing", 30 * second, ""}, {"ready", hour, ""}}, "succeeded"},
		"a sibling past its deadline": {[]phase{{"crashing", hour, "sibling slow"}}, "failed after 5m0s: no progress"},
		"a sibling that crashes":      {[]phase{{"crashing", hour, "sibling crashing"}}, "failed after 1m0s"},
		"a sibling that is stuck":     {[]phase{{"crashing", hour, "sibling no-image"}}, "failed after 46s"},
		"a sibling explains no typo":  {[]phase{{"no-command", hour, "sibling slow"}}, "failed after 46s"},
		"the old pod holds the port":  {[]phase{{"no-port", hour, "old pod ready"}}, "failed after 46s: a pod cannot be scheduled: no free ports (if the old pod"},
		"disk pressure":               {[]phase{{"too-large", 5 * minute, "pressure"}, {"ready", hour, ""}}, "succeeded"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
			trial := begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
			trial.Members = append(trial.Members, &Member{Object: siblingObject})
			if got := runTrial(trial, tc.phases); !strings.HasPrefix(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// runTrial observes a trial through phases, and describes its first verdict.
func runTrial(trial *Trial, phases []phase) string {
	now := epoch
	for _, p := range phases {
		for end := now.Add(p.duration); now.Before(end); now = now.Add(PollInterval) {
			switch trial.observe(p.snapshot(now), Progress{}) {
			case Succeeded:
				return fmt.Sprint("succeeded after ", now.Sub(epoch))
			case Failed:
				return fmt.Sprintf("failed after %v: %s", now.Sub(epoch), trial.Failure.Message)
			case Pending:
			}
		}
	}
	return "pending"
}

func TestFailureEndsWhenThePodsAreReady(t *testing.T) {
	for state, want := range map[string]Verdict{"no-image": Pending, "crashing": Failed} {
		edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
		trial := begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
		runTrial(trial, []phase{{state, time.Hour, ""}})
		if got := trial.observe(phase{state: "ready"}.snapshot(epoch.Add(2*time.Minute)), Progress{}); got != want {
			t.Errorf("ready after %s: got the verdict %v, want %v", state, got, want)
		}
	}
}

func TestDaemonSetThatMatchesNoNode(t *testing.T) {
	for name, tc := range map[string]struct {
		before string
		want   Verdict
	}{
		"it was ready": {before: "ready", want: Failed},
		"it was not":   {before: "crashing", want: Succeeded},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:1", "", "nodeSelector: {disk: typo}"))}
			trial := begin(edit, nil, "", snapshotOf(1, podIn(tc.before, "old", epoch), epoch))
			set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Generation: 2}, Status: appsv1.DaemonSetStatus{ObservedGeneration: 2}}

			got := Pending
			for now := epoch; got == Pending && now.Sub(epoch) < 2*time.Minute; now = now.Add(PollInterval) {
				got = trial.observe(&Snapshot{now: now, workloads: map[health.Object]*workload{webObject: daemonSetWorkload(set, nil, nil)}}, Progress{})
			}
			if got != tc.want {
				t.Errorf("verdict %v with failure %+v, want %v", got, trial.Failure, tc.want)
			}
		})
	}
}

// A good edit must not lose its standing to a reboot, or the next bad one is rolled back too far.
func TestHealthyAfterReboot(t *testing.T) {
	const moment = 10 * time.Second
	for name, tc := range map[string]struct {
		before string // the state of the new pod
		after  []phase
		want   bool
	}{
		"still starting":      {"ready", []phase{{"lost", moment, ""}, {"creating", moment, ""}}, true},
		"ready again":         {"ready", []phase{{"lost", moment, ""}, {"ready after a reboot", moment, ""}}, true},
		"ready only now":      {"slow", []phase{{"ready after a reboot", moment, ""}}, true},
		"never ready":         {"slow", []phase{{"creating", moment, ""}}, false},
		"does not come back":  {"ready", []phase{{"slow", 2 * settleTime, ""}}, false},
		"crashes":             {"ready", []phase{{"crashing", moment, ""}}, false},
		"ready after a crash": {"ready", []phase{{"ready after a crash", moment, ""}}, false},

		"stopped in order":     {"ready", []phase{{"stopped", moment, ""}, {"ready after an earlier exit", moment, ""}}, true},
		"stopped at its start": {"slow", []phase{{"ready after an earlier exit", moment, ""}}, true},
		"crashed before that":  {"ready after a crash", []phase{{"ready after an earlier exit", moment, ""}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
			trial := begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
			runTrial(trial, []phase{{tc.before, moment, ""}})

			stored, err := json.Marshal(trial)
			if err != nil {
				t.Fatal(err)
			}
			var loaded Trial
			if err := json.Unmarshal(stored, &loaded); err != nil {
				t.Fatal(err)
			}
			runTrial(&loaded, tc.after)
			if got := loaded.Healthy; got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestDataRisk(t *testing.T) {
	const (
		readOnly = "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"
		job      = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: m}]}}}}"
	)
	for name, tc := range map[string]struct {
		container, pod, added string
		states                string // of the new pod, in order
		want                  string
	}{
		"no volume":              {states: "crashing"},
		"an emptyDir":            {container: mount, pod: "volumes: [{name: v, emptyDir: {}}]", states: "crashing"},
		"a claim":                {container: mount, pod: claim, states: "crashing", want: "the data in claim default/data"},
		"a hostPath":             {container: mount, pod: "volumes: [{name: v, hostPath: {path: /srv}}]", states: "crashing", want: "hostPath /srv"},
		"NFS":                    {container: mount, pod: "volumes: [{name: v, nfs: {server: s, path: /}}]", states: "crashing", want: "NFS export s:"},
		"a read-only mount":      {container: readOnly, pod: claim, states: "crashing"},
		"nothing has started":    {container: mount, pod: claim, states: "creating no-command"},
		"no room":                {container: mount, pod: claim, states: "too-large"},
		"about to start":         {container: mount, pod: claim, states: "creating", want: "claim default/data"},
		"an earlier pod has run": {container: mount, pod: claim, states: "slow too-large", want: "claim default/data"},
		"a Job":                  {added: job, states: "no-command", want: "Job default/migrate may have changed data"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", tc.container, tc.pod)), After: parse(t, web("web:2", tc.container, tc.pod))}
			if tc.added != "" {
				edit.After = append(edit.After, parse(t, tc.added)...)
			}
			trial := begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
			for state := range strings.FieldsSeq(tc.states) {
				trial = restarted(t, trial)
				trial.observe(snapshotOf(2, podIn(state, "new-"+state, epoch), epoch), Progress{})
			}
			got := trial.DataRisk()
			if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// restarted returns what the next agent knows of a trial.
func restarted(t *testing.T, trial *Trial) *Trial {
	t.Helper()
	data, err := json.Marshal(trial)
	if err != nil {
		t.Fatal(err)
	}
	restored := new(Trial)
	if err := json.Unmarshal(data, restored); err != nil {
		t.Fatal(err)
	}
	return restored
}

// A second bad edit cannot start, but the way back leads past the first, which has run.
func TestSecondEditInheritsTheRisk(t *testing.T) {
	version := func(image string) string {
		return web(image, "volumeMounts: [{name: v, mountPath: /v}]", "volumes: [{name: v, hostPath: {path: /srv}}]")
	}
	first := begin(Edit{Before: parse(t, version("web:1")), After: parse(t, version("web:2"))}, nil, "", snapshotOf(1, podIn("ready", "a", epoch), epoch))
	crashing := snapshotOf(2, podIn("crashing", "b", epoch), epoch)
	first.observe(crashing, Progress{})

	second := begin(Edit{Before: parse(t, version("web:2")), After: parse(t, version("web:3"))}, first, "", crashing)
	second.observe(snapshotOf(3, podIn("no-command", "c", epoch), epoch), Progress{})
	if second.DataRisk() == "" {
		t.Errorf("got %+v, want a trial with a risk", second)
	}
}

func TestRiskFollowsTheChange(t *testing.T) {
	for name, tc := range map[string]struct {
		before, after  string
		repinned, want bool
	}{
		"an argument beside a database": {before: web("web:1", "", ""), after: web("web:1", "args: [a]", "")},
		"an image beside a database":    {before: web("web:1", "", ""), after: web("web:2", "", ""), want: true},
		"a moved tag beside a database": {before: web("web:1", "", ""), after: web("web:1", "", ""), repinned: true, want: true},
		"a replica with a volume":       {before: web("web:1", mount, claim), after: strings.Replace(web("web:1", mount, claim), "spec: {", "spec: {replicas: 2, ", 1), want: true},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, tc.before), After: parse(t, tc.after)}
			if tc.repinned {
				edit.Repinned = append(edit.Repinned, edit.After[0].Key)
			}
			trial := begin(edit, nil, "claim db", snapshotOf(1, podIn("ready", "old", epoch), epoch))
			runTrial(trial, []phase{{"crashing", time.Minute, ""}})
			if got := trial.DataRisk(); (got != "") != tc.want {
				t.Errorf("got the risk %q, want one: %v", got, tc.want)
			}
		})
	}
}

func TestSeamless(t *testing.T) {
	for name, tc := range map[string]struct {
		config, around string
		want           bool
	}{
		"the old pod serves on":         {"a: b", "old pod ready", true},
		"the old pod is gone":           {"a: b", "", false},
		"the old pod gets a new config": {"a: c", "old pod ready", false},
	} {
		edit := Edit{Before: parse(t, web("web:1", "", ""), settings("a: b")), After: parse(t, web("web:2", "", ""), settings(tc.config))}
		trial := begin(edit, nil, "", snapshotOf(1, podIn("ready", "old", epoch), epoch))
		runTrial(trial, []phase{{"crashing", time.Hour, tc.around}})
		if trial.Seamless != tc.want {
			t.Errorf("%s: got %v, want %v", name, trial.Seamless, tc.want)
		}
	}
}

func TestProgress(t *testing.T) {
	rejection := &Failure{Message: "denied"}
	for name, tc := range map[string]struct {
		progress Progress
		state    string
		want     time.Duration
	}{
		"a failed hook":               {Progress{Rejection: rejection, Final: true}, "ready", 0},
		"a rejected object":           {Progress{Rejection: rejection}, "ready", rejectionGrace},
		"its webhook may be starting": {Progress{Rejection: rejection}, "slow", DefaultDeadline},
		"pods wait for a hook":        {Progress{Applying: true}, "crashing", time.Hour},
	} {
		trial := &Trial{Members: []*Member{{Object: webObject}}}
		var got time.Duration
		for got < time.Hour && trial.observe(phase{state: tc.state}.snapshot(epoch.Add(got)), tc.progress) == Pending {
			got += PollInterval
		}
		if got != tc.want {
			t.Errorf("%s: decided after %v, want %v", name, got, tc.want)
		}
	}
}

func TestRetriesDoNotExtendARejection(t *testing.T) {
	attempts := []Progress{{Rejection: &Failure{Message: "denied"}}, {Applying: true}, {Applying: true}}
	trial := &Trial{}
	var got time.Duration
	for i := 0; got < time.Hour && trial.observe(phase{state: "ready"}.snapshot(epoch.Add(got)), attempts[i%len(attempts)]) == Pending; i++ {
		got += PollInterval
	}
	if got != rejectionGrace {
		t.Errorf("decided after %v, want %v", got, rejectionGrace)
	}
}
