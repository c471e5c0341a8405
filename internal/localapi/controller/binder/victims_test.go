package binder

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// rankedPod returns a pod with a priority and a CPU request.
func rankedPod(name string, rank int32, request string, changes ...func(*corev1.Pod)) *corev1.Pod {
	pod := testPod(name, cpu(request))
	pod.Spec.Priority = &rank
	for _, change := range changes {
		change(pod)
	}
	return pod
}

func guarded(p *corev1.Pod) { p.Labels["guarded"] = "true" }

func mirror(p *corev1.Pod) { p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "hash"} }

func startedAt(seconds int64) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Status.StartTime = new(metav1.Unix(seconds, 0)) }
}

// budgetOf returns a budget for the guarded pods.
func budgetOf(allowed int32) []policyv1.PodDisruptionBudget {
	return []policyv1.PodDisruptionBudget{{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default"},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"guarded": "true"}}},
		Status:     policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: allowed},
	}}
}

func sortedPodNames(pods []*corev1.Pod) []string {
	var names []string
	for _, pod := range pods {
		names = append(names, pod.Name)
	}
	slices.Sort(names)
	return names
}

func TestSelectVictims(t *testing.T) {
	type pods = []*corev1.Pod
	for _, tc := range []struct {
		name      string
		running   pods // on a node with two CPUs
		preemptor *corev1.Pod
		allowed   int32
		want      []string
	}{
		{"lowest priority", pods{rankedPod("a", 2, "1"), rankedPod("b", 1, "1")}, rankedPod("p", 9, "1"), 0, []string{"b"}},
		{"youngest", pods{rankedPod("a", 1, "1", startedAt(2)), rankedPod("b", 1, "1", startedAt(1))}, rankedPod("p", 9, "1"), 0, []string{"a"}},
		{"not started", pods{rankedPod("a", 1, "1"), rankedPod("b", 1, "1", startedAt(1))}, rankedPod("p", 9, "1"), 0, []string{"a"}},
		{"equal priority", pods{rankedPod("a", 9, "2")}, rankedPod("p", 9, "1"), 0, nil},
		{"too large for the node", pods{rankedPod("a", 1, "2")}, rankedPod("p", 9, "3"), 0, nil},
		{"static pod", pods{rankedPod("a", 1, "2", mirror)}, rankedPod("p", 9, "1"), 0, nil},
		{"exhausted budget", pods{rankedPod("a", 2, "1"), rankedPod("b", 1, "1", guarded)}, rankedPod("p", 9, "1"), 0, []string{"a"}},
		{"budget with a disruption left", pods{rankedPod("a", 2, "1"), rankedPod("b", 1, "1", guarded)}, rankedPod("p", 9, "1"), 1, []string{"b"}},
		{"budget as the last resort", pods{rankedPod("a", 1, "2", guarded)}, rankedPod("p", 9, "1"), 0, []string{"a"}},
		{"host port", pods{rankedPod("a", 2, "0", port("", 80)), rankedPod("b", 1, "1")}, rankedPod("p", 9, "1", port("", 80)), 0, []string{"a"}},
		{"affinity to a candidate", pods{rankedPod("a", 1, "2")}, rankedPod("p", 9, "1", near("a")), 0, nil},
		{"terminating pod", pods{asTerminating(rankedPod("a", 2, "1")), rankedPod("b", 1, "1")}, rankedPod("p", 9, "1"), 0, []string{"a"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			snap := &snapshot{node: testNode(nil), pods: tc.running}
			var got []string
			if preemptionHelps(tc.preemptor, snap) {
				got = sortedPodNames(selectVictims(tc.preemptor, snap, budgetOf(tc.allowed)))
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Error("-want +got\n" + diff)
			}
		})
	}
}

func randomPod(r *rand.Rand, name string) *corev1.Pod {
	pod := rankedPod(name, r.Int32N(4), fmt.Sprintf("%dm", 100*r.IntN(7)), startedAt(r.Int64N(3)))
	for _, change := range []func(*corev1.Pod){guarded, guarded, mirror, port("", 80), apart("p"), apart("0")} {
		if r.IntN(6) == 0 {
			change(pod)
		}
	}
	return pod
}

func TestSelectVictimsProperties(t *testing.T) {
	preemptions := 0
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 0))
		snap := &snapshot{node: testNode(func(n *corev1.Node) { n.Status.Allocatable[corev1.ResourcePods] = resource.MustParse("7") })}
		for i := range r.IntN(8) {
			snap.pods = append(snap.pods, randomPod(r, fmt.Sprint(i)))
		}
		pod := randomPod(r, "p")
		if fitsAmong(pod, snap.pods, snap) || !preemptionHelps(pod, snap) {
			continue
		}
		preemptions++
		if err := checkVictims(r, pod, snap); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
	if preemptions < 100 {
		t.Errorf("only %d cases had a preemption", preemptions)
	}
}

func checkVictims(r *rand.Rand, pod *corev1.Pod, snap *snapshot) error {
	without := func(removed func(*corev1.Pod) bool) []*corev1.Pod {
		return slices.DeleteFunc(slices.Clone(snap.pods), removed)
	}
	isGuarded := func(p *corev1.Pod) bool { return p.Labels["guarded"] != "" }
	eligible := func(p *corev1.Pod) bool { return priority(p) < priority(pod) && len(p.Annotations) == 0 }

	victims := selectVictims(pod, snap, budgetOf(0))
	survivors := without(func(p *corev1.Pod) bool { return slices.Contains(victims, p) })
	if !fitsAmong(pod, survivors, snap) {
		return fmt.Errorf("the pod does not fit without %v", sortedPodNames(victims))
	}
	budgetCanBeMet := fitsAmong(pod, without(func(p *corev1.Pod) bool { return eligible(p) && !isGuarded(p) }), snap)
	for _, victim := range victims {
		switch {
		case !eligible(victim):
			return fmt.Errorf("victim %s is static or has no lower priority", victim.Name)
		case fitsAmong(pod, append(slices.Clone(survivors), victim), snap):
			return fmt.Errorf("victim %s is not needed", victim.Name)
		case isGuarded(victim) && budgetCanBeMet:
			return fmt.Errorf("victim %s violates its budget needlessly", victim.Name)
		}
	}
	for _, victim := range selectVictims(pod, snap, nil) {
		if fitsAmong(pod, without(func(p *corev1.Pod) bool { return eligible(p) && priority(p) < priority(victim) }), snap) {
			return fmt.Errorf("without budgets, pods of lower priority than victim %s would suffice", victim.Name)
		}
	}

	// Neither the order of the pods nor a repetition with another budget changes the decision.
	shuffled := slices.Clone(snap.pods)
	r.Shuffle(len(shuffled), func(i, j int) { shuffled[i], shuffled[j] = shuffled[j], shuffled[i] })
	for _, victim := range victims {
		survivors = append(survivors, asTerminating(victim))
	}
	for what, again := range map[string][]*corev1.Pod{
		"shuffled": selectVictims(pod, snap.withPods(shuffled), budgetOf(0)),
		"repeated": selectVictims(pod, snap.withPods(survivors), budgetOf(r.Int32N(3))),
	} {
		if got, want := sortedPodNames(again), sortedPodNames(victims); !slices.Equal(got, want) {
			return fmt.Errorf("%s: got victims %v, want %v", what, got, want)
		}
	}
	return nil
}
