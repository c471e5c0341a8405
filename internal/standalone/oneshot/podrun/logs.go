package podrun

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// pollInterval is how often a follower checks for the log of its container's next
// attempt, in case no status update announces it. An attempt is one start of a container.
const pollInterval = 200 * time.Millisecond

// logs copies the output of a pod's containers until finish is called and all of
// it is written.
type logs struct {
	dir       string
	out       *console
	followers []*follower
}

// newLogs returns the followers of a pod's containers. Lines are prefixed with the
// container's name if there are several, and also with the pod's if namePod is set.
func newLogs(dir string, pod *v1.Pod, out *console, namePod bool) *logs {
	l := &logs{dir: criconfig.LogDir(dir, pod.Namespace, pod.Name, pod.UID), out: out}
	var names []string
	for _, c := range pod.Spec.InitContainers {
		names = append(names, c.Name)
	}
	for _, c := range pod.Spec.Containers {
		names = append(names, c.Name)
	}
	for _, name := range names {
		prefix := ""
		if namePod {
			prefix = "[" + pod.Name + "/" + name + "] "
		} else if len(names) > 1 {
			prefix = "[" + name + "] "
		}
		l.followers = append(l.followers, &follower{
			dir:   filepath.Join(l.dir, name),
			name:  name,
			last:  -1,
			wake:  notify.NewSignal(),
			lines: &lineBuffer{out: l.out, prefix: prefix},
		})
	}
	return l
}

// run follows all containers. It returns early if a write fails.
func (l *logs) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var all sync.WaitGroup
	for _, f := range l.followers {
		all.Go(func() {
			if err := f.run(ctx); err != nil {
				cancel(fmt.Errorf("write the log of container %s: %w", f.name, err))
			}
		})
	}
	all.Wait()
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return &Failure{CodeFailed, err}
	}
	return nil
}

// update applies a newer status of the pod.
func (l *logs) update(pod *v1.Pod) {
	for _, c := range statuses(pod) {
		for _, f := range l.followers {
			if f.name == c.Name {
				f.update(c)
			}
		}
	}
}

// finish reports that no container is running or will run again.
func (l *logs) finish() {
	for _, f := range l.followers {
		f.finish()
	}
}

// A follower copies the logs of one container's attempts, in order.
type follower struct {
	dir, name string
	lines     *lineBuffer
	wake      notify.Signal
	last      int // the last attempt that was copied; used only by run

	mu struct {
		sync.Mutex
		status v1.ContainerStatus
		final  bool // set once the container will not run again
	}
}

func (f *follower) update(status v1.ContainerStatus) {
	f.mu.Lock()
	f.mu.status = status
	f.mu.Unlock()
	f.wake.Notify()
}

func (f *follower) finish() {
	f.mu.Lock()
	f.mu.final = true
	f.mu.Unlock()
	f.wake.Notify()
}

func (f *follower) run(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		// final is read first, so that everything that was written until then is copied below.
		final := f.isFinal()
		if next, ok := f.next(f.last); ok {
			if err := f.write(ctx, next); err != nil {
				return err
			}
			f.last = next
			continue
		}
		if final {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-f.wake:
		case <-tick.C:
		}
	}
}

func (f *follower) isFinal() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.final
}

// next returns the first attempt after last that has a log.
func (f *follower) next(last int) (int, bool) {
	entries, err := os.ReadDir(f.dir)
	if err != nil {
		return 0, false // not created yet, or already removed
	}
	next := 0
	found := false
	for _, e := range entries {
		base, isLog := strings.CutSuffix(e.Name(), ".log")
		n, err := strconv.Atoi(base)
		if !isLog || err != nil || n <= last {
			continue
		}
		if !found || n < next {
			next = n
			found = true
		}
	}
	return next, found
}

// write copies the log of one attempt until that attempt has terminated.
func (f *follower) write(ctx context.Context, attempt int) error {
	path := filepath.Join(f.dir, strconv.Itoa(attempt)+".log")
	err := crilog.Read(ctx, crilog.Options{
		Open:    func() (*os.File, error) { return os.Open(path) },
		Stdout:  f.lines,
		Stderr:  f.lines,
		Flush:   f.lines.out.flush,
		Running: func() bool { return f.running(attempt) },
		Wake:    f.wake,
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, context.Canceled) {
		err = nil
	}
	return errors.Join(err, f.lines.close())
}

// running reports whether an attempt may still write.
func (f *follower) running(attempt int) bool {
	f.mu.Lock()
	final := f.mu.final
	s := f.mu.status
	f.mu.Unlock()

	restarts := int(s.RestartCount)
	awaitsRestart := s.State.Waiting != nil && s.LastTerminationState.Terminated != nil
	hasExited := s.State.Terminated != nil || awaitsRestart
	if final || restarts > attempt {
		return false
	}
	if restarts == attempt && hasExited {
		return false
	}

	// The status may lag. The log of a later attempt also shows that this attempt has ended.
	_, hasLaterAttempt := f.next(attempt)
	return !hasLaterAttempt
}

// A console serializes the lines of all containers onto one writer.
type console struct {
	mu  sync.Mutex
	w   *bufio.Writer
	err error // the error of an earlier flush
}

func newConsole(w io.Writer) *console { return &console{w: bufio.NewWriter(w)} }

func (c *console) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.w.Flush(); err != nil {
		c.err = err
	}
}

// line writes a whole line.
func (c *console) line(prefix string, text []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return c.err
	}
	_, err := c.w.WriteString(prefix)
	if err == nil {
		_, err = c.w.Write(text)
	}
	return err
}

// maxLine is the length at which an unterminated line is split.
const maxLine = 1 << 20

// A lineBuffer assembles one container's output into whole lines, so that they do
// not mix with those of other containers. It is not safe for concurrent use.
type lineBuffer struct {
	out     *console
	prefix  string
	pending []byte // the line that is not complete yet
}

// Write buffers p and emits every complete line.
func (l *lineBuffer) Write(p []byte) (int, error) {
	n := len(p)
	for {
		end := bytes.IndexByte(p, '\n')
		if end < 0 {
			break
		}
		l.pending = append(l.pending, p[:end+1]...)
		p = p[end+1:]
		if err := l.emit(); err != nil {
			return 0, err
		}
	}
	l.pending = append(l.pending, p...)
	if len(l.pending) > maxLine {
		l.pending = append(l.pending, '\n')
		return n, l.emit()
	}
	return n, nil
}

func (l *lineBuffer) emit() error {
	err := l.out.line(l.prefix, l.pending)
	l.pending = l.pending[:0]
	return err
}

// close emits an unterminated last line, and flushes the console.
func (l *lineBuffer) close() error {
	var err error
	if len(l.pending) > 0 {
		l.pending = append(l.pending, '\n')
		err = l.emit()
	}
	l.out.flush()
	return errors.Join(err, l.out.failure())
}

func (c *console) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}
