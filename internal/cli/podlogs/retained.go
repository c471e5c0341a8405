package podlogs

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/failedlogs"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/workloads"
)

// A Selection names the retained logs that a user has requested. A retained log is the copy that a node
// stores of a failed container's log, which outlives the pod.
type Selection struct {
	Namespace string
	// Name names a pod or a workload, as NAME or KIND/NAME.
	Name      string
	Container string // empty for all
	// Pods are the current pods of Name.
	Pods []*v1.Pod
}

// LastFailure returns the retained runs of the selected pod that failed last. runs must be sorted, oldest
// first. It returns no runs if one of the current pods has a more recent previous run, which is then the
// better explanation. earlier names the other selected pods, newest first.
func (s Selection) LastFailure(runs []failedlogs.Run) (last []failedlogs.Run, earlier []string) {
	runs = slices.DeleteFunc(slices.Clone(runs), func(run failedlogs.Run) bool { return !s.selects(run) })
	if len(runs) == 0 {
		return nil, nil
	}
	newest := runs[len(runs)-1]
	// The API's times have whole seconds. On a tie, the retained run is that previous run itself.
	if !s.lastRestart().Before(newest.Ended.Truncate(time.Second)) {
		return nil, nil
	}
	for _, run := range slices.Backward(runs) {
		switch {
		case run.PodUID == newest.PodUID:
			last = slices.Insert(last, 0, run)
		case run.Pod != newest.Pod && !slices.Contains(earlier, run.Pod):
			earlier = append(earlier, run.Pod)
		}
	}
	return last, earlier
}

func (s Selection) selects(run failedlogs.Run) bool {
	isSelectedContainer := s.Container == "" || run.Container == s.Container
	if run.Namespace != s.Namespace || !isSelectedContainer {
		return false
	}
	kind, name := splitName(s.Name)
	names := append([]failedlogs.Owner{{Kind: "Pod", Name: run.Pod}}, run.Owners...)
	return slices.ContainsFunc(names, func(o failedlogs.Owner) bool { return o.Name == name && (kind == "" || isKind(kind, o.Kind)) })
}

// lastRestart returns when the most recent previous run of the current pods ended, or the zero time.
func (s Selection) lastRestart() (last time.Time) {
	for _, pod := range s.Pods {
		for _, status := range workloads.ContainerStatuses(pod) {
			exit := status.LastTerminationState.Terminated
			selected := s.Container == "" || s.Container == status.Name
			if exit != nil && selected && exit.FinishedAt.After(last) {
				last = exit.FinishedAt.Time
			}
		}
	}
	return last
}

// ReadRetained emits the lines of a retained log. Of cfg, it uses Tail, Since, MaxLine and Emit.
func ReadRetained(ctx context.Context, run failedlogs.Run, cfg Config) error {
	var text bytes.Buffer // a retained log is small
	err := crilog.Read(ctx, crilog.Options{
		Open:       func() (*os.File, error) { return os.Open(run.Path) },
		Stdout:     &text,
		Stderr:     &text,
		Tail:       cfg.Tail,
		Since:      cfg.Since,
		Timestamps: true,
	})
	if err != nil {
		return fmt.Errorf("read the retained log of %s/%s: %w", run.Pod, run.Container, err)
	}
	for line := range Lines(&text, cfg.MaxLine) {
		stamp, rest, _ := strings.Cut(line, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		if err != nil {
			// This is the rest of a long line, which a line of the other stream has interrupted.
			at = run.Ended
			rest = line
		}
		if err := cfg.Emit(Line{run.Pod, run.Container, at, rest}); err != nil {
			return err
		}
	}
	return nil
}
