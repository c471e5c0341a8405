package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri/crilog"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
)

// serveLogs handles /containerLogs. A followed log ends when its container exits.
func (s *Server) serveLogs(w http.ResponseWriter, r *http.Request) {
	opts, err := logOptions(r.URL.Query())
	switch {
	case errors.Is(err, errDecode):
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		return
	}

	target, ok := s.find(w, r)
	if !ok {
		return
	}
	container, err := selectInstance(target, opts.Previous)
	if err != nil {
		container = s.removedInstance(target, opts.Previous)
	}
	if container == nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	dir, err := os.OpenRoot(s.cfg.LogDir)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer func() { _ = dir.Close() }()
	name, ok := fspath.Rel(container.LogPath, s.cfg.LogDir)
	if !ok {
		s.log.Warn("log file is outside the pod logs directory", "container", container.ID)
		http.Error(w, fmt.Sprintf("container %q has no log file in the pod logs directory", target.container), http.StatusInternalServerError)
		return
	}

	out := &logWriter{ResponseWriter: w}
	open := func() (*os.File, error) { return dir.Open(name) }
	err = crilog.Read(r.Context(), s.readOptions(target, container, opts, out, open))
	switch {
	case err == nil || errors.Is(err, context.Canceled):
	case errors.Is(err, fs.ErrNotExist) && !out.started:
		http.Error(w, fmt.Sprintf("container %q in pod %q has no log", target.container, target.pod.Name), http.StatusNotFound)
	case !out.started:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	default:
		s.log.Debug("log stream was interrupted", "container", container.ID, "err", err)
		panic(http.ErrAbortHandler) // so that the client does not mistake a partial log for a complete one
	}
}

func (s *Server) readOptions(t target, container *observed.ContainerStatus, opts *v1.PodLogOptions, w *logWriter, open func() (*os.File, error)) crilog.Options {
	read := crilog.Options{
		Open: open, Flush: w.flush, Tail: opts.TailLines, Limit: opts.LimitBytes, Timestamps: opts.Timestamps,
		OnMalformed: func(err error) { s.log.Debug("skipped malformed log line", "container", container.ID, "err", err) },
	}
	if *opts.Stream != v1.LogStreamStderr {
		read.Stdout = w
	}
	if *opts.Stream != v1.LogStreamStdout {
		read.Stderr = w
	}
	switch {
	case opts.SinceSeconds != nil:
		read.Since = time.Now().Add(-time.Duration(*opts.SinceSeconds) * time.Second)
	case opts.SinceTime != nil:
		read.Since = opts.SinceTime.Time
	}
	if opts.Follow {
		read.Running = func() bool { return s.isRunning(t, container.ID) }
	}
	return read
}

// isRunning reports whether a container is still running. It assumes so while the pod cannot be
// inspected.
func (s *Server) isRunning(t target, id string) bool {
	status, err := s.cfg.Statuses.Get(t.pod.UID)
	if err != nil {
		return true
	}
	i := slices.IndexFunc(status.Containers, func(c observed.ContainerStatus) bool { return c.ID == id })
	return i >= 0 && status.Containers[i].State == observed.Running
}

// selectInstance returns the run of a container whose log is requested: the newest that has started, or
// the previous one. The errors are upstream's, which tools show to users.
func selectInstance(t target, previous bool) (*observed.ContainerStatus, error) {
	var started []*observed.ContainerStatus // newest first
	for i := range t.status.Containers {
		c := &t.status.Containers[i]
		hasStarted := c.State == observed.Running || c.State == observed.Exited
		if c.Name == t.container && hasStarted {
			started = append(started, c)
		}
	}

	if previous {
		// While a container waits to restart, its newest instance is the previous one. The status
		// keeps it so if the pod ends during that wait.
		index := 1
		isWaiting, _ := waiting(t.pod, t.container)
		last := reportedStatus(t.pod, t.container).LastTerminationState.Terminated
		isLast := last != nil && len(started) > 0 && strings.HasSuffix(last.ContainerID, "://"+started[0].ID)
		if isWaiting || isLast {
			index = 0
		}
		if len(started) <= index || started[index].State != observed.Exited {
			return nil, fmt.Errorf("previous terminated container %q in pod %q not found", t.container, t.pod.Name)
		}
		return started[index], nil
	}
	if len(started) > 0 {
		return started[0], nil
	}

	switch exit := reportedStatus(t.pod, t.container).State.Terminated; {
	case exit == nil:
		_, why := waiting(t.pod, t.container)
		return nil, fmt.Errorf("container %q in pod %q is waiting to start: %s", t.container, t.pod.Name, why)
	case exit.ContainerID == "":
		return nil, fmt.Errorf("container %q in pod %q is terminated", t.container, t.pod.Name)
	default:
		return nil, fmt.Errorf("container %q in pod %q is terminated, and its log was removed, as happens under disk pressure", t.container, t.pod.Name)
	}
}

// removedInstance returns the requested run of a container if the runtime no longer has it but its log was
// retained, and otherwise nil.
func (s *Server) removedInstance(t target, previous bool) *observed.ContainerStatus {
	status := reportedStatus(t.pod, t.container)
	attempt := status.RestartCount
	switch {
	case previous && status.State.Waiting == nil:
		attempt--
	case status.State.Terminated == nil:
		return nil
	}

	dir := criconfig.LogDir(s.cfg.LogDir, t.pod.Namespace, t.pod.Name, t.pod.UID)
	path := filepath.Join(dir, criconfig.LogPath(t.container, attempt))
	if _, err := os.Lstat(path); err != nil {
		return nil
	}
	return &observed.ContainerStatus{Name: t.container, State: observed.Exited, LogPath: path}
}

// reportedStatus returns a container's entry in its pod's status, or the zero value.
func reportedStatus(pod *v1.Pod, name string) v1.ContainerStatus {
	for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses, pod.Status.EphemeralContainerStatuses) {
		if status.Name == name {
			return status
		}
	}
	return v1.ContainerStatus{}
}

// waiting reports whether a container is waiting according to its pod's status, and why.
func waiting(pod *v1.Pod, name string) (isWaiting bool, why string) {
	if state := reportedStatus(pod, name).State.Waiting; state != nil {
		return true, cmp.Or(state.Message, state.Reason)
	}
	return false, "it was not created yet"
}

// logWriter is a ResponseWriter that tracks whether the response has started.
type logWriter struct {
	http.ResponseWriter
	started bool
}

// Write implements http.ResponseWriter. It disables content sniffing, because logs are always text.
func (w *logWriter) Write(p []byte) (int, error) {
	if !w.started {
		w.started = true
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("X-Content-Type-Options", "nosniff")
	}
	return w.ResponseWriter.Write(p)
}

// flush sends buffered output. It also sends the headers of an empty log, so that the client knows
// that following has started.
func (w *logWriter) flush() {
	_, _ = w.Write(nil)
	_ = http.NewResponseController(w.ResponseWriter).Flush() // the next write detects a disconnected client
}
