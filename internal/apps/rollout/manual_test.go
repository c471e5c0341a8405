package rollout

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// manualWorkload returns a workload with two replicas whose template has been edited. One pod is in a state and
// has the new template, unless state is "".
func manualWorkload(strategy, state string, now time.Time) *workload {
	meta := metav1.ObjectMeta{Namespace: "default", UID: "web", Generation: 2}
	podsOf := func(owner metav1.Object) []*v1.Pod {
		pods := []*v1.Pod{podIn("ready", "web-0", now), podIn("ready", "web-1", now)}
		if state != "" {
			pods[1] = podIn(state, "new", now)
			pods[1].Labels[appsv1.ControllerRevisionHashLabelKey] = "new"
		}
		for _, pod := range pods {
			pod.OwnerReferences = ownedPod("ready", owner).OwnerReferences
		}
		return pods
	}
	owned := metav1.ObjectMeta{Namespace: "default", OwnerReferences: ownedPod("ready", &meta).OwnerReferences}

	var w *workload
	switch strategy {
	case "paused":
		d := &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{Paused: true, Replicas: new(int32(2))}}
		d.Spec.Template.Spec.Hostname = "new"
		d.Status.ObservedGeneration = 2
		var sets []*appsv1.ReplicaSet
		pods := map[objectref.ID][]*v1.Pod{}
		for i, pod := range podsOf(d) {
			set := &appsv1.ReplicaSet{ObjectMeta: owned}
			set.UID = types.UID(pod.Name)
			set.Spec.Template.Labels = map[string]string{appsv1.DefaultDeploymentUniqueLabelKey: pod.Name}
			set.Spec.Template.Spec.Hostname = pod.Name
			sets = append(sets, set)
			pods[objectref.Of(set)] = podsOf(set)[i : i+1]
		}
		w = deploymentWorkload(d, sets, pods)
		w.object = d
	case "DaemonSet":
		d := &appsv1.DaemonSet{ObjectMeta: meta, Status: appsv1.DaemonSetStatus{ObservedGeneration: 2, DesiredNumberScheduled: 2}}
		d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType
		owned.Labels = map[string]string{appsv1.ControllerRevisionHashLabelKey: "new"}
		w = daemonSetWorkload(d, []appsv1.ControllerRevision{{ObjectMeta: owned, Revision: 2}}, podsOf(d))
		w.object = d
	default:
		set := &appsv1.StatefulSet{ObjectMeta: meta, Status: appsv1.StatefulSetStatus{ObservedGeneration: 2, UpdateRevision: "new"}}
		set.Spec.Replicas = new(int32(2))
		set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
		if partition, ok := map[string]int32{"canary": 1, "partition": 2}[strategy]; ok {
			set.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{RollingUpdate: &appsv1.RollingUpdateStatefulSetStrategy{Partition: &partition}}
		}
		w = statefulSetWorkload(set, podsOf(set))
		w.object = set
	}
	return w
}

func TestTrialWaitsForAPodOfTheNewTemplate(t *testing.T) {
	for strategy, tc := range map[string]struct{ kind, remedy string }{
		"paused":    {kindDeployment, "rollout resume deployment/web"},
		"OnDelete":  {kindStatefulSet, "delete pod web-1"},
		"DaemonSet": {kindDaemonSet, "delete pod web-1"},
		"partition": {kindStatefulSet, "lower"},
	} {
		for state, want := range map[string]string{"ready": "good at 1h1m0s", "crashing": "failed at 1h1m0s", "slow": "failed at 1h9m58s"} {
			t.Run(strategy+"/"+state, func(t *testing.T) {
				object := health.Object{Kind: tc.kind, Namespace: "default", Name: "web"}
				trial := &Trial{Members: []*Member{{Object: object, Ready: 2, Data: "claim db"}}}
				for _, pod := range manualWorkload(strategy, "", epoch).pods() {
					trial.Members[0].Pods = append(trial.Members[0].Pods, pod.UID)
				}
				var got verdictLog
				now := epoch
				observeFor := func(d time.Duration, state string) {
					for end := now.Add(d); now.Before(end); now = now.Add(PollInterval) {
						s := &Snapshot{now: now, workloads: map[health.Object]*workload{object: manualWorkload(strategy, state, now)}}
						got.note(trial.observe(s, Progress{}), now)
					}
				}

				observeFor(time.Hour, "")
				if waits := trial.Waits(); len(waits) != 1 || !strings.Contains(string(waits[0].Remedy), tc.remedy) {
					t.Errorf("got the waits %v, want the remedy %q", waits, tc.remedy)
				}
				if trial.Healthy || trial.IsChanging() || trial.DataRisk() != "" || trial.Interval() != SlowPollInterval {
					t.Errorf("got %+v, want a trial at rest that has proved nothing and has put no data at risk", trial)
				}
				observeFor(15*time.Minute, state)
				if got.String() != want {
					t.Errorf("got %q, want %q", &got, want)
				}
			})
		}
	}
}

func TestManualWorkloadsThatAwaitNothing(t *testing.T) {
	idle := manualWorkload("paused", "", epoch)
	idle.desired = 0
	for name, tc := range map[string]struct {
		w       *workload
		foreign bool
		want    string
	}{
		"scaled to zero":          {w: idle, want: "good at 1m0s"},
		"a canary has started":    {w: manualWorkload("canary", "ready", epoch), want: "good at 1m0s"},
		"a canary does not start": {w: manualWorkload("canary", "", epoch), want: "failed at 10m0s"},
		"of another application":  {w: manualWorkload("paused", "", epoch), foreign: true, want: "good at 1m0s"},
	} {
		trial := &Trial{Members: []*Member{{Object: webObject, Ready: 2, Foreign: tc.foreign}}}
		var got verdictLog
		for now := epoch; now.Sub(epoch) < time.Hour; now = now.Add(PollInterval) {
			got.note(trial.observe(&Snapshot{now: now, workloads: map[health.Object]*workload{webObject: tc.w}}, Progress{}), now)
		}
		if got.String() != tc.want {
			t.Errorf("%s: got %q, want %q", name, &got, tc.want)
		}
	}
}

func TestKubectlFields(t *testing.T) {
	const (
		replicas = `{"f:spec":{"f:replicas":{}}}`
		command  = `{"f:spec":{"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"c\"}":{"f:command":{}}}}}}}`
		restart  = `{"f:spec":{"f:template":{"f:metadata":{"f:annotations":{".":{},"f:kubectl.kubernetes.io/restartedAt":{}}}}}}`
	)
	before, paused := new(metav1.Unix(1, 0)), new(metav1.Unix(2, 0))
	type entries = []metav1.ManagedFieldsEntry
	entry := func(manager string, at *metav1.Time, fields string) metav1.ManagedFieldsEntry {
		return metav1.ManagedFieldsEntry{Manager: manager, Time: at, FieldsV1: metav1.NewFieldsV1(fields)}
	}

	for name, tc := range map[string]struct {
		entries entries
		want    string
	}{
		"an added field":       {entries{entry("kubectl-edit", paused, command)}, `spec.template.spec.containers[name="c"].command`},
		"scaling":              {entries{entry("kubectl", nil, replicas)}, "spec.replicas"},
		"before the pause":     {entries{entry("kubectl-edit", before, command)}, ""},
		"added to the files":   {entries{entry("kubectl-edit", paused, command), entry("holdfast-manifests", paused, command)}, ""},
		"a controller's field": {entries{entry("autoscaler", paused, replicas)}, ""},
		"a restart":            {entries{entry("kubectl-rollout", paused, restart)}, ""},
	} {
		if got := strings.Join(KubectlFields(&metav1.ObjectMeta{ManagedFields: tc.entries}, paused.Time), " "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
