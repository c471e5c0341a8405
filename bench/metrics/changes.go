package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	changesPerSecond = 500
	// maxChangingNodes is the largest cluster in which changes stand out from the noise of scrapes.
	maxChangingNodes = 100
	// lastChange is the label that identifies the last change in the metrics API.
	lastChange = "last-change"
)

// measureChanges updates pods for one period, as kubelets do when they report status.
func (t *trial) measureChanges(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, t.resolution+readyTimeout)
	defer cancel()
	changes, sent := int(t.resolution.Seconds()*changesPerSecond), t.cluster.changeBytes.Load()
	cpu, scrapes, err := t.during(func() error {
		var pod *corev1.Pod
		began := time.Now()
		for i := 1; i <= changes; i++ {
			retry.Sleep(ctx, time.Until(began.Add(time.Duration(i)*time.Second/changesPerSecond)))
			pod = t.cluster.pod(i % (t.result.nodes * podsPerNode))
			pod.ResourceVersion, pod.Status.ContainerStatuses[0].RestartCount = strconv.Itoa(1+i), int32(i)
			if i == changes {
				pod.Labels[lastChange] = "true"
			}
			select {
			case t.cluster.changes <- pod:
			case <-ctx.Done():
				return fmt.Errorf("no client is watching pods: %w", ctx.Err())
			}
		}
		return t.awaitChange(ctx, pod)
	})
	t.result.cpuPerChange = (cpu - time.Duration(scrapes)*t.result.cpuPerScrape) / time.Duration(changes)
	t.result.bytesPerChange = (t.cluster.changeBytes.Load() - sent) / int64(changes)
	return err
}

// awaitChange verifies the work: a server that does not read its watch would look cheap.
func (t *trial) awaitChange(ctx context.Context, pod *corev1.Pod) error {
	for {
		var served v1beta1.PodMetrics
		if err := t.server.decode(ctx, group+"/namespaces/"+pod.Namespace+"/pods/"+pod.Name, &served); err != nil {
			return fmt.Errorf("wait for the last change of a pod: %w", err)
		}
		if served.Labels[lastChange] != "" {
			return nil
		}
		retry.Sleep(ctx, 10*time.Millisecond)
	}
}
