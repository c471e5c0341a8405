package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/test/fakes/kubeletsim"
)

const (
	// newPodSamples is odd, so that the median is one of them.
	newPodSamples      = 41
	newPodPollInterval = 500 * time.Millisecond
)

// timeUntilServed returns the median time from the start of a pod until the server has its usage.
// That depends on where in a period the pod starts, so the samples are spread over one.
func timeUntilServed(ctx context.Context, c *cluster, s *server, period time.Duration) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*period)
	defer cancel()
	var polls errgroup.Group
	times := make([]time.Duration, newPodSamples)
	for i := range times {
		polls.Go(func() (err error) {
			retry.Sleep(ctx, period*time.Duration(i)/newPodSamples)
			times[i], err = awaitServed(ctx, s, c.newest.Load())
			return err
		})
	}
	if err := polls.Wait(); err != nil {
		return 0, err
	}
	slices.Sort(times)
	return times[newPodSamples/2], nil
}

// awaitServed returns the age of pod when it is first served.
func awaitServed(ctx context.Context, s *server, pod *kubeletsim.Pod) (time.Duration, error) {
	if pod == nil {
		return 0, errors.New("no pod has been replaced: simulate more nodes")
	}
	for {
		_, err := s.get(ctx, query{path: group + "/namespaces/" + pod.Namespace + "/pods/" + pod.Name}, io.Discard)
		if err == nil {
			return time.Since(pod.Started), nil
		}
		if !retry.Sleep(ctx, newPodPollInterval) {
			return 0, fmt.Errorf("a new pod was never served: %w", err)
		}
	}
}
