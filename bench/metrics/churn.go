package main

import (
	"context"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

// churnPercent is the share of pods that is replaced each minute.
const churnPercent = 10

// A change is one write of a pod. before is nil for a creation, and after for a deletion.
type change struct{ before, after *corev1.Pod }

// replacement returns the writes by which a Deployment replaces a pod.
func replacement(old, ready *corev1.Pod) []change {
	edit := func(p *corev1.Pod, f func(*corev1.Pod)) *corev1.Pod {
		edited := *p // shallow: f replaces fields, and modifies nothing that they point to
		f(&edited)
		return &edited
	}
	running := edit(ready, func(p *corev1.Pod) { p.Status.Conditions = p.Status.Conditions[:3] })
	creating := edit(running, func(p *corev1.Pod) {
		p.Status.Phase, p.Status.ContainerStatuses = corev1.PodPending, slices.Clone(p.Status.ContainerStatuses)
		for i := range p.Status.ContainerStatuses {
			p.Status.ContainerStatuses[i].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ContainerCreating"}}
		}
	})
	bound := edit(creating, func(p *corev1.Pod) { p.Status = corev1.PodStatus{Phase: corev1.PodPending} })
	created := edit(bound, func(p *corev1.Pod) { p.Spec.NodeName = "" })
	terminating := edit(old, func(p *corev1.Pod) { p.DeletionTimestamp = new(metav1.Now()) })
	terminated := edit(terminating, func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded })
	return []change{
		{nil, created},
		{created, bound},
		{bound, creating},
		{creating, running},
		{running, ready},
		{old, terminating},
		{terminating, terminated},
		{terminated, nil},
	}
}

// churn replaces pods, on each node in turn, until ctx is done. Writes are evenly spaced, which is
// the most expensive way for a watch to receive them.
func (c *cluster) churn(ctx context.Context) {
	nodes, began := len(c.kubelets), time.Now()
	interval := time.Minute * 100 / time.Duration(churnPercent*nodes*podsPerNode)
	simulated := make([][]kubeletsim.Pod, nodes)
	for node := range nodes {
		simulated[node] = simulatedPods(node)
	}
	for i := 0; ; i++ {
		node, app, generation := i%nodes, (i/nodes+i%nodes)%podsPerNode, i/nodes/podsPerNode
		simulated[node] = slices.Clone(simulated[node])
		simulated[node][app] = simulatedPod(node, app, generation+1)
		simulated[node][app].Started = time.Now()
		c.kubelets[node].SetPods(simulated[node])
		successor := c.pod(node, app, generation+1)
		successor.CreationTimestamp = metav1.Now()
		changes := replacement(c.pod(node, app, generation), successor)
		for step, change := range changes {
			retry.Sleep(ctx, time.Until(began.Add(time.Duration(i)*interval+time.Duration(step)*interval/time.Duration(len(changes)))))
			if change.after != nil {
				change.after = new(*change.after) // the next change has it too
				change.after.ResourceVersion = strconv.Itoa(2 + i*len(changes) + step)
			}
			select {
			case c.changes <- change:
			case <-ctx.Done():
				return
			}
		}
		c.generations[node*podsPerNode+app].Add(1)
		c.replaced.Add(1)
		c.newest.Store(&simulated[node][app])
	}
}
