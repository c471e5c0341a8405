package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// agedPods is the size of the Deployment whose rollouts age a node.
const agedPods = 10

// age rolls a Deployment out repeatedly and then samples the node, if the contender has an API.
func (m *meter) age(ctx context.Context, fail context.CancelCauseFunc) error {
	api, ok := m.contender.(apiContender)
	if !ok {
		return nil
	}
	m.begin("%d rollouts", m.job.Method.Rollouts)
	if err := m.start(ctx, fail); err != nil {
		return err
	}
	for revision := range m.job.Method.Rollouts + 1 {
		if err := api.rollOut(ctx, revision); err != nil {
			return fmt.Errorf("revision %d: %w", revision, err)
		}
	}
	if !retry.Sleep(ctx, m.job.Method.Rest) {
		return ctx.Err()
	}
	s, err := m.sample(ctx, agedPods)
	if err == nil {
		m.Aged = new(s.total())
	}
	return err
}

// rollOut creates the Deployment at revision 0, or else changes its template, and waits until only
// the revision's pods are left.
func (c *cluster) rollOut(ctx context.Context, revision int) (err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	const name = "aged"
	deployments := c.client.AppsV1().Deployments(metav1.NamespaceDefault)
	if revision == 0 {
		_, err = deployments.Create(ctx, &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: appsv1.DeploymentSpec{
				Replicas: new(int32(agedPods)),
				Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}},
				Template: v1.PodTemplateSpec{
					ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name, "revision": "0"}},
					Spec:       newPod(0).Spec,
				},
			},
		}, metav1.CreateOptions{})
	} else {
		patch := fmt.Appendf(nil, `{"spec":{"template":{"metadata":{"labels":{"revision":"%d"}}}}}`, revision)
		_, err = deployments.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil {
		return err
	}
	return c.awaitRevision(ctx, strconv.Itoa(revision))
}

// awaitRevision watches the pods, since the garbage of repeated lists would count as the node's memory.
func (c *cluster) awaitRevision(ctx context.Context, revision string) error {
	events, err := c.client.CoreV1().Pods(metav1.NamespaceDefault).Watch(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("watch pods: %w", err)
	}
	defer events.Stop()
	current, others := sets.New[string](), sets.New[string]()
	for current.Len() < agedPods || others.Len() > 0 {
		event := <-events.ResultChan()
		pod, ok := event.Object.(*v1.Pod)
		if !ok {
			return errors.Join(fmt.Errorf("the watch ended with %d pods to go", others.Len()), ctx.Err())
		}
		current.Delete(pod.Name)
		others.Delete(pod.Name)
		switch {
		case event.Type == watch.Deleted:
		case pod.Labels["revision"] == revision && pod.Status.Phase == v1.PodRunning:
			current.Insert(pod.Name)
		default:
			others.Insert(pod.Name)
		}
	}
	return nil
}

// agedRows returns the row of an aged node, to compare with that of a new one with as many pods.
func agedRows(rollouts int) []row {
	if rollouts == 0 {
		return nil
	}
	return []row{{fmt.Sprintf("anonymous memory, %d pods after %d rollouts", agedPods, rollouts), "MiB", func(r *result) (float64, bool) {
		if r.Aged == nil {
			return 0, false
		}
		return mib(r.Aged.Memory), true
	}}}
}
