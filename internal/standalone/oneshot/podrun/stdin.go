package podrun

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// exitReportDelay is how long the exit of a container may take to reach its pod's
// status. An attachment also fails when the container exits without reading all
// of its input, which is not an error.
const exitReportDelay = 10 * time.Second

// stdinState tracks the attachment of standard input.
type stdinState struct {
	cancel context.CancelFunc // nil until the main container runs
	failed chan error         // receives at most one error
}

// updateStdin attaches standard input when the main container (see [Options.Raw]) first runs, and
// detaches it when that container has exited.
func (s *session) updateStdin(ctx context.Context, pod *v1.Pod) {
	if s.cfg.Stdin == nil {
		return
	}
	i := slices.IndexFunc(pod.Status.ContainerStatuses, func(c v1.ContainerStatus) bool { return c.Name == s.plan.main.Name })
	if i < 0 {
		return
	}
	state := pod.Status.ContainerStatuses[i].State
	switch {
	case state.Running != nil && s.stdin.cancel == nil:
		ctx, s.stdin.cancel = context.WithCancel(ctx)
		s.workers.Go(func() {
			in := &guardedReader{r: s.cfg.Stdin, failed: make(chan error, 1), done: ctx.Done()}
			attached := make(chan error, 1)
			s.workers.Go(func() { attached <- s.attach(ctx, pod, in) })
			select {
			case err := <-in.failed:
				s.stdin.failed <- failf(CodeFailed, "read standard input: %w", err)
			case err := <-attached:
				// If the container has merely exited, its status arrives in time and cancels ctx.
				if err != nil && retry.Sleep(ctx, exitReportDelay) {
					s.stdin.failed <- failf(CodeFailed, "attach standard input to pod %s: %w", name(pod), err)
				}
			}
		})
	case state.Terminated != nil && s.stdin.cancel != nil:
		s.stdin.cancel()
	}
}

func (s *session) attach(ctx context.Context, pod *v1.Pod, in io.Reader) error {
	request := s.cfg.Client.CoreV1().RESTClient().Post().Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("attach").
		VersionedParams(&v1.PodAttachOptions{Container: s.plan.main.Name, Stdin: true}, scheme.ParameterCodec)
	executor, err := remotecommand.NewSPDYExecutor(s.cfg.REST, http.MethodPost, request.URL())
	if err != nil {
		return err
	}
	return executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: in})
}

// A guardedReader reports a read error on failed and then blocks until done is
// closed. remotecommand would pass the error on as the end of the input, and the
// container could succeed on a part of it.
type guardedReader struct {
	r      io.Reader
	failed chan error
	done   <-chan struct{}
}

func (g *guardedReader) Read(p []byte) (int, error) {
	n, err := g.r.Read(p)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	g.failed <- err
	<-g.done
	return n, io.EOF
}
