package podlogs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A History is the output that a node's disk has of a workload. The API serves only the newest file of
// two runs of each container.
type History struct {
	Dir   string // the kubelet's directory of pod logs
	Pods  []*v1.Pod
	Exits []journal.Exit // oldest first
	Until time.Time      // skips later lines, unless it is zero
	// Previous selects, of the containers of Pods, only the run before the current one.
	Previous bool
}

// A chain has the files of one container of one pod, oldest first.
type chain struct {
	key sourceKey
	pod string
	// retained are the journal's copies, of which the newest may repeat the kubelet's files in live.
	retained, live []*os.File
	err            error // why the lines have ended early
}

// Read emits the lines in order of time. Of cfg, it uses Container, Tail, Since, MaxLine and Emit. A damaged
// file is reported after the lines of the others.
func (h History) Read(ctx context.Context, cfg Config) error {
	// All files are opened first, because they may be rotated while the output waits for its reader.
	chains := h.open(cfg.Container)
	defer func() {
		for _, c := range chains {
			for _, file := range slices.Concat(c.retained, c.live) {
				file.Close()
			}
		}
	}()

	var logs []iter.Seq[Line]
	for _, c := range chains {
		logs = append(logs, lastLines(c.lines(cfg, h.Until), cfg.Tail))
	}
	for line := range merge(logs) {
		if err := cfg.Emit(line); err != nil || ctx.Err() != nil {
			return err
		}
	}
	var errs []error
	for _, c := range chains {
		if c.err != nil {
			errs = append(errs, fmt.Errorf("read the log of %s/%s: %w", c.pod, c.key.container, c.err))
		}
	}
	return errors.Join(errs...)
}

func (h History) open(container string) []*chain {
	var chains []*chain
	chainOf := func(pod string, key sourceKey) *chain {
		if i := slices.IndexFunc(chains, func(c *chain) bool { return c.key == key }); i >= 0 {
			return chains[i]
		}
		chains = append(chains, &chain{key: key, pod: pod})
		return chains[len(chains)-1]
	}
	for _, exit := range h.Exits {
		c := chainOf(exit.Pod, sourceKey{types.UID(exit.PodUID), exit.Container})
		c.retained = append(c.retained, c.open(exit.Path)...)
	}
	for _, pod := range h.Pods {
		uid := cmp.Or(types.UID(pod.Annotations[staticpod.MirrorAnnotation]), pod.UID)
		for _, status := range workloads.ContainerStatuses(pod) {
			if container == "" || container == status.Name {
				c := chainOf(pod.Name, sourceKey{uid, status.Name})
				paths, err := logFiles(filepath.Join(criconfig.LogDir(h.Dir, pod.Namespace, pod.Name, uid), status.Name))
				c.fail(err)
				if h.Previous {
					paths = ofPreviousRun(paths, status)
				}
				c.live = c.open(paths...)
			}
		}
	}
	return chains
}

// ofPreviousRun selects among the files of a container. While a container waits to restart, its last run is the
// previous one.
func ofPreviousRun(paths []string, status *v1.ContainerStatus) []string {
	run := status.RestartCount
	if status.State.Waiting == nil {
		run--
	}
	return slices.DeleteFunc(paths, func(path string) bool { return !strings.HasPrefix(filepath.Base(path), fmt.Sprint(run, ".log")) })
}

func (c *chain) open(paths ...string) (files []*os.File) {
	for _, path := range paths {
		file, err := os.Open(path)
		c.fail(err)
		if err == nil {
			files = append(files, file)
		}
	}
	return files
}

// fail records an error, unless a file is just missing: the node removes logs at any time.
func (c *chain) fail(err error) {
	if !errors.Is(err, fs.ErrNotExist) {
		c.err = cmp.Or(c.err, err)
	}
}

// lines yields each selected line of the chain once.
func (c *chain) lines(cfg Config, until time.Time) iter.Seq[Line] {
	return func(yield func(Line) bool) {
		emit := func(line Line) bool {
			line.Pod, line.Container = c.pod, c.key.container
			return line.Time.Before(cfg.Since) || !until.IsZero() && line.Time.After(until) || yield(line)
		}
		next, stop := iter.Pull(fileLines(c.live, cfg.MaxLine, c.fail))
		defer stop()
		live, hasLive := next()
		for line := range fileLines(c.retained, cfg.MaxLine, c.fail) {
			if hasLive && !line.Time.Before(live.Time) {
				break
			}
			if !emit(line) {
				return
			}
		}
		for hasLive && emit(live) {
			live, hasLive = next()
		}
	}
}

// lastLines yields the last n of lines, or all if n is nil.
func lastLines(lines iter.Seq[Line], n *int64) iter.Seq[Line] {
	if n == nil {
		return lines
	}
	var last []Line
	for line := range lines {
		if last = append(last, line); int64(len(last)) > *n {
			last = last[1:]
		}
	}
	return slices.Values(last)
}

// merge interleaves logs by time, and preserves the order of each.
func merge(logs []iter.Seq[Line]) iter.Seq[Line] {
	type head struct {
		line Line
		next func() (Line, bool)
	}
	return func(yield func(Line) bool) {
		var heads []head // latest first
		advance := func(next func() (Line, bool)) {
			if line, ok := next(); ok {
				i, _ := slices.BinarySearchFunc(heads, line.Time, func(h head, t time.Time) int { return t.Compare(h.line.Time) })
				heads = slices.Insert(heads, i, head{line, next})
			}
		}
		for _, log := range logs {
			next, stop := iter.Pull(log)
			defer stop()
			advance(next)
		}
		for len(heads) > 0 {
			first := heads[len(heads)-1]
			heads = heads[:len(heads)-1]
			if !yield(first.line) {
				return
			}
			advance(first.next)
		}
	}
}
