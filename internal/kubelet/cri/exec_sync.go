package cri

import (
	"context"
	"fmt"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// ExecSync runs a command in a container and returns its output and exit code. A non-zero exit code
// is not an error. The runtime kills the command after timeout, rounded up to whole seconds, and
// the error is then context.DeadlineExceeded. If timeout is not positive, only ctx limits the
// command.
func (r *Runtime) ExecSync(ctx context.Context, id string, cmd []string, timeout time.Duration) (stdout, stderr []byte, exitCode int32, err error) {
	seconds := int64(max(0, timeout+time.Second-1) / time.Second)
	if timeout <= 0 {
		seconds = 0
	} else {
		// Let the runtime's timeout fire first, because it kills the command.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout+r.timeout)
		defer cancel()
	}
	got, err := r.runtime.ExecSync(ctx, &runtimeapi.ExecSyncRequest{ContainerId: id, Cmd: cmd, Timeout: seconds})
	if err != nil {
		return nil, nil, 0, fmt.Errorf("run %q in container %q: %w", cmd, id, translate(err))
	}
	return got.GetStdout(), got.GetStderr(), got.GetExitCode(), nil
}
