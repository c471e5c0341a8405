package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/bench/podlife"
	"github.com/holdfast-dev/holdfast/bench/procfs"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// exitJobs is the number of Jobs whose exits are timed.
	exitJobs = 15
	// jobRest outlasts the sync that upstream's Job controller schedules a second after its own last update.
	// An exit would otherwise share that sync, and wait less.
	jobRest = 2 * time.Second
	// The pauses before the exits cover the period at which upstream's kubelet may list containers.
	minExitPause, relistPeriod = 200 * time.Millisecond, time.Second
	// jobNameVariable is the environment variable by which the process of a Job is found.
	jobNameVariable = "JOB"
)

// exits starts Jobs of one pod each and ends one after the other, if the contender has an API.
func (m *meter) exits(ctx context.Context, fail context.CancelCauseFunc) error {
	api, ok := m.contender.(apiContender)
	if !ok {
		return nil
	}
	m.begin("%d exits", exitJobs)
	if err := m.start(ctx, fail); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var names []string
	for i := range exitJobs {
		names = append(names, fmt.Sprint("job-", i))
	}
	if err := api.startJobs(ctx, names); err != nil {
		return err
	}
	if !retry.Sleep(ctx, jobRest) {
		return ctx.Err()
	}

	for i, name := range names {
		e, err := api.endJob(ctx, name, minExitPause+relistPeriod*time.Duration(i)/exitJobs)
		if err != nil {
			return fmt.Errorf("end %s: %w", name, err)
		}
		m.Exits = append(m.Exits, e)
	}
	return nil
}

// startJobs creates Jobs that wait for SIGTERM, and returns when each reports its pod as ready.
func (c *cluster) startJobs(ctx context.Context, names []string) error {
	jobs := c.client.BatchV1().Jobs(metav1.NamespaceDefault)
	events, err := jobs.Watch(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("watch Jobs: %w", err)
	}
	defer events.Stop()

	for _, name := range names {
		spec := newPod(0).Spec
		spec.RestartPolicy = v1.RestartPolicyNever
		spec.Containers[0].Args = []string{"sleep", "forever"}
		spec.Containers[0].Env = []v1.EnvVar{{Name: jobNameVariable, Value: name}}
		if _, err := jobs.Create(ctx, &batchv1.Job{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: v1.PodTemplateSpec{Spec: spec}},
		}, metav1.CreateOptions{}); err != nil {
			return fmt.Errorf("create %s: %w", name, err)
		}
	}

	ready := map[string]bool{}
	return awaitObject(ctx, events, "every Job was ready", func(j *batchv1.Job) bool {
		if j.Status.Ready != nil && *j.Status.Ready > 0 {
			ready[j.Name] = true
		}
		return len(ready) == len(names)
	})
}

// endJob makes the process of a Job exit with 0 after a pause, and times the consequences.
func (c *cluster) endJob(ctx context.Context, name string, pause time.Duration) (exit, error) {
	pods, err := c.client.CoreV1().Pods(metav1.NamespaceDefault).Watch(ctx, metav1.ListOptions{LabelSelector: batchv1.JobNameLabel + "=" + name})
	if err != nil {
		return exit{}, fmt.Errorf("watch the pod: %w", err)
	}
	defer pods.Stop()
	jobs, err := c.client.BatchV1().Jobs(metav1.NamespaceDefault).Watch(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
	if err != nil {
		return exit{}, fmt.Errorf("watch the Job: %w", err)
	}
	defer jobs.Stop()
	pid, err := processOfJob(name)
	if err != nil {
		return exit{}, err
	}
	if !retry.Sleep(ctx, pause) {
		return exit{}, ctx.Err()
	}

	began := time.Now()
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return exit{}, fmt.Errorf("signal process %d: %w", pid, err)
	}
	if err := awaitObject(ctx, pods, "the pod showed the exit", hasExited); err != nil {
		return exit{}, err
	}
	status := time.Since(began)
	if err := awaitObject(ctx, jobs, "the Job was complete", isComplete); err != nil {
		return exit{}, err
	}
	return exit{Status: status, Complete: time.Since(began)}, nil
}

func hasExited(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s v1.ContainerStatus) bool { return s.State.Terminated != nil })
}

func isComplete(j *batchv1.Job) bool {
	return slices.ContainsFunc(j.Status.Conditions, func(c batchv1.JobCondition) bool {
		return c.Type == batchv1.JobComplete && c.Status == v1.ConditionTrue
	})
}

// awaitObject reads a watch until done accepts an object. goal completes the error's sentence.
func awaitObject[T any](ctx context.Context, events watch.Interface, goal string, done func(T) bool) error {
	for {
		object, ok := (<-events.ResultChan()).Object.(T)
		if !ok {
			return errors.Join(fmt.Errorf("the watch ended before %s", goal), ctx.Err())
		}
		if done(object) {
			return nil
		}
	}
}

// processOfJob returns the process of a Job's container. The isolated host has no other node's processes.
func processOfJob(name string) (int, error) {
	processes, err := procfs.Processes()
	if err != nil {
		return 0, err
	}
	for _, p := range processes {
		environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", p.PID)) // The process may have exited.
		if slices.Contains(strings.Split(string(environment), "\x00"), jobNameVariable+"="+name) {
			return p.PID, nil
		}
	}
	return 0, errors.New("its container has no process")
}

// exitRows returns the medians of the times from a container's exit.
func exitRows() []row {
	median := func(label string, value func(exit) time.Duration) row {
		return row{"exit → " + label, "ms", func(r *result) (float64, bool) {
			var series podlife.Series
			for _, e := range r.Exits {
				series = append(series, value(e))
			}
			return 1000 * series.Quantile(0.5).Seconds(), len(series) > 0
		}}
	}
	return []row{
		median("status in the API", func(e exit) time.Duration { return e.Status }),
		median("Job complete", func(e exit) time.Duration { return e.Complete }),
	}
}
