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

// withDatabase adds another application, with a Service and a pod unless state is "".
func withDatabase(s *snapshot, state string) *snapshot {
	selector := map[string]string{"app": "db"}
	s.services = append(s.services, v1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}, Spec: v1.ServiceSpec{Selector: selector}})
	if state != "" {
		pod := podIn(state, "db", s.now)
		pod.Labels = selector
		s.pods = append(s.pods, pod)
	}
	return s
}

// A phase is the state of the new pod and of its surroundings for some time.
type phase struct {
	state    string
	duration time.Duration
	around   string
}

func (p phase) snapshot(now time.Time) *snapshot {
	s := snapshotOf(2, podIn(p.state, "new", now), now)
	s.nodes = []v1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "node"}}}
	switch p.around {
	case "database down":
		return withDatabase(s, "")
	case "database crashing":
		return withDatabase(s, "crashing")
	case "sibling slow", "sibling crashing", "sibling no-image":
		pod := podIn(strings.TrimPrefix(p.around, "sibling "), "sibling", now)
		s.workloads[siblingObject] = &workload{desired: 1, deadline: 5 * time.Minute, current: []*v1.Pod{pod}}
	case "old pod ready":
		s.workloads[webObject].previous = []*v1.Pod{podIn("ready", "old", now)}
	case "pressure":
		s.nodes = []v1.Node{{Status: v1.NodeStatus{Conditions: []v1.NodeCondition{{Type: v1.NodeDiskPressure, Status: v1.ConditionTrue}}}}}
	case "old pod stopping":
		old := podIn("slow", "old", now)
		old.DeletionTimestamp = new(metav1.NewTime(now.Add(time.Minute)))
		s.pods = append(s.pods, old)
		s.workloads[webObject].previous = []*v1.Pod{old}
	}
	return withDatabase(s, "ready")
}

func TestVerdict(t *testing.T) {
	const second, minute, hour = time.Second, time.Minute, time.Hour
	for name, tc := range map[string]struct {
		phases []phase
		want   string
	}{
		"ready":                       {[]phase{{"ready", hour, ""}}, "succeeded after 1m0s"},
		"no image":                    {[]phase{{"no-image", hour, ""}}, "failed after 46s: container c cannot start: ImagePullBackOff"},
		"no command":                  {[]phase{{"no-command", hour, ""}}, "failed after 46s: container c cannot start"},
		"too large":                   {[]phase{{"too-large", hour, ""}}, "failed after 46s: a pod cannot be scheduled"},
		"crashes":                     {[]phase{{"crashing", hour, ""}}, "failed after 1m0s: container c keeps exiting with code 1"},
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
		"an outage":                   {[]phase{{"crashing", 5 * minute, "database down"}, {"crashing", 30 * second, ""}, {"ready", hour, ""}}, "succeeded"},
		"crashes outlast an outage":   {[]phase{{"crashing", 5 * minute, "database down"}, {"crashing", hour, ""}}, "failed after 6m0s"},
		"another pod restarts":        {[]phase{{"crashing", 50 * second, ""}, {"crashing", 6 * second, "database down"}, {"crashing", hour, ""}}, "failed after 1m0s"},
		"an outage that does not end": {[]phase{{"crashing", hour, "database down"}}, "failed after 10m0s: container c keeps exiting with code 1 (Service default/db has no ready pod)"},
		"an outage explains no typo":  {[]phase{{"no-command", hour, "database down"}}, "failed after 46s"},
		"two bad edits":               {[]phase{{"crashing", hour, "database crashing"}}, "failed after 1m0s"},
		"a slow sibling":              {[]phase{{"crashing", 4 * minute, "sibling slow"}, {"crashing", 30 * second, ""}, {"ready", hour, ""}}, "succeeded"},
		"a sibling past its deadline": {[]phase{{"crashing", hour, "sibling slow"}}, "failed after 6m0s"},
		"a sibling that crashes":      {[]phase{{"crashing", hour, "sibling crashing"}}, "failed after 1m0s"},
		"a sibling that is stuck":     {[]phase{{"crashing", hour, "sibling no-image"}}, "failed after 1m0s"},
		"a sibling explains no typo":  {[]phase{{"no-command", hour, "sibling slow"}}, "failed after 46s"},
		"the old pod holds the port":  {[]phase{{"no-port", hour, "old pod ready"}}, "failed after 46s: a pod cannot be scheduled: no free ports (if the old pod"},
		"disk pressure":               {[]phase{{"too-large", 5 * minute, "pressure"}, {"ready", hour, ""}}, "succeeded"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
			trial := begin(edit, Start{}, withDatabase(snapshotOf(1, podIn("ready", "old", epoch), epoch), "ready"))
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
			switch trial.observe(p.snapshot(now), true) {
			case Succeeded:
				return fmt.Sprint("succeeded after ", now.Sub(epoch))
			case Failed:
				return fmt.Sprintf("failed after %v: %s (%s)", now.Sub(epoch), trial.Failure.Message, trial.Failure.Outage)
			case Pending:
			}
		}
	}
	return "pending"
}

func TestDaemonSetThatMatchesNoNode(t *testing.T) {
	for name, tc := range map[string]struct {
		before string
		start  Start
		want   Verdict
	}{
		"it was ready":                      {before: "ready", want: Failed},
		"it was not":                        {before: "crashing", want: Succeeded},
		"it is only assumed to have served": {before: "crashing", start: Start{Repeated: true}, want: Succeeded},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:1", "", "nodeSelector: {disk: typo}"))}
			trial := begin(edit, tc.start, snapshotOf(1, podIn(tc.before, "old", epoch), epoch))
			set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Generation: 2}, Status: appsv1.DaemonSetStatus{ObservedGeneration: 2}}

			got := Pending
			for now := epoch; got == Pending && now.Sub(epoch) < 2*time.Minute; now = now.Add(PollInterval) {
				got = trial.observe(&snapshot{now: now, workloads: map[health.Object]*workload{webObject: daemonSetWorkload(set, nil, nil)}}, true)
			}
			if got != tc.want {
				t.Errorf("verdict %v with failure %+v, want %v", got, trial.Failure, tc.want)
			}
		})
	}
}

func TestOnlyWhatWasReadyCanFail(t *testing.T) {
	for name, tc := range map[string]struct {
		state    string
		boot     bool
		repeated bool
		want     bool
	}{
		"an interrupted edit, again":     {state: "no-command", repeated: true, want: true},
		"ready":                          {state: "ready", want: true},
		"crashing":                       {state: "crashing"},
		"not ready":                      {state: "recovering"},
		"starting again after a reboot":  {state: "recovering", boot: true, want: true},
		"never ready, and then a reboot": {state: "slow", boot: true},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
			trial := begin(edit, Start{Boot: tc.boot, Repeated: tc.repeated}, snapshotOf(1, podIn(tc.state, "old", epoch), epoch))
			if got := trial.CanFail(); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestRepeatedEditFailsConclusively(t *testing.T) {
	edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
	crashing := phase{"crashing", time.Hour, ""}
	trial := begin(edit, Start{Repeated: true}, crashing.snapshot(epoch))
	if got := runTrial(trial, []phase{crashing}); trial.Failure == nil || !trial.Failure.Conclusive {
		t.Errorf("got %q and %+v, want a conclusive failure", got, trial.Failure)
	}
}

// A good edit must not lose its standing to a reboot, or the next bad one is rolled back too far.
func TestLooksGoodAfterReboot(t *testing.T) {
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
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
			trial := begin(edit, Start{}, snapshotOf(1, podIn("ready", "old", epoch), epoch))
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
			if got := loaded.LooksGood(); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

func TestObstacle(t *testing.T) {
	const (
		mount    = "volumeMounts: [{name: v, mountPath: /v}]"
		readOnly = "volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"
		claim    = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"
		job      = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: m}]}}}}"
	)
	for name, tc := range map[string]struct {
		container, pod, added string
		states                string // of the new pod, in order
		policy                Policy
		off                   bool
		want                  string
	}{
		"no volume":              {states: "crashing"},
		"an emptyDir":            {container: mount, pod: "volumes: [{name: v, emptyDir: {}}]", states: "crashing"},
		"a claim":                {container: mount, pod: claim, states: "crashing", want: "the data in claim data"},
		"a hostPath":             {container: mount, pod: "volumes: [{name: v, hostPath: {path: /srv}}]", states: "crashing", want: "hostPath /srv"},
		"NFS":                    {container: mount, pod: "volumes: [{name: v, nfs: {server: s, path: /}}]", states: "crashing", want: "volume v"},
		"a read-only mount":      {container: readOnly, pod: claim, states: "crashing"},
		"nothing has started":    {container: mount, pod: claim, states: "creating no-command"},
		"no room":                {container: mount, pod: claim, states: "too-large"},
		"about to start":         {container: mount, pod: claim, states: "creating", want: "claim data"},
		"an earlier pod has run": {container: mount, pod: claim, states: "slow too-large", want: "claim data"},
		"a Job":                  {added: job, states: "no-command", want: "Job default/migrate may have changed data"},
		"always":                 {container: mount, pod: claim, added: job, states: "crashing", policy: Always},
		"never":                  {states: "crashing", policy: Never, want: `is "never"`},
		"an upgraded node":       {states: "crashing", off: true, want: disabled},
		"always on such a node":  {states: "crashing", off: true, policy: Always},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{Before: parse(t, web("web:1", tc.container, tc.pod)), After: parse(t, web("web:2", tc.container, tc.pod))}
			if tc.added != "" {
				edit.After = append(edit.After, parse(t, tc.added)...)
			}
			trial := begin(edit, Start{}, snapshotOf(1, podIn("ready", "old", epoch), epoch))
			for state := range strings.FieldsSeq(tc.states) {
				trial = restarted(t, trial)
				trial.observe(snapshotOf(2, podIn(state, "new-"+state, epoch), epoch), true)
			}
			got := trial.Obstacle(tc.policy, !tc.off)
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
	first := begin(Edit{Before: parse(t, version("web:1")), After: parse(t, version("web:2"))}, Start{}, snapshotOf(1, podIn("ready", "a", epoch), epoch))
	crashing := snapshotOf(2, podIn("crashing", "b", epoch), epoch)
	first.observe(crashing, true)

	second := begin(Edit{Before: parse(t, version("web:2")), After: parse(t, version("web:3"))}, Start{Previous: first}, crashing)
	second.observe(snapshotOf(3, podIn("no-command", "c", epoch), epoch), true)
	if !second.CanFail() || second.Obstacle(IfSafe, true) == "" {
		t.Errorf("got %+v, want a trial that can fail and has an obstacle", second)
	}
}
