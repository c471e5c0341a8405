package prober

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// probeExec runs an exec probe, which succeeds if it exits with 0 in time. The command runs in the
// container's environment. As upstream, $(NAME) expands to the variable's literal value in the spec,
// which is empty for a variable with valueFrom.
func (h *Handler) probeExec(ctx context.Context, command []string, c *v1.Container, id string, timeout time.Duration) (bool, string, error) {
	vars := make(map[string]string, len(c.Env))
	for _, v := range c.Env {
		vars[v.Name] = v.Value
	}
	expanded, err := criconfig.ExpandCommand("exec.command", command, vars)
	if err != nil {
		return false, "", err
	}

	stdout, stderr, code, err := h.exec.ExecSync(ctx, id, expanded, timeout)
	switch {
	case ctx.Err() != nil:
		return false, "", ctx.Err()
	case errors.Is(err, context.DeadlineExceeded):
		return false, fmt.Sprintf("command timed out: %q did not finish within %s", strings.Join(command, " "), timeout), nil
	case err != nil:
		return false, "", err
	}
	if code == 0 {
		return true, "", nil
	}
	output := slices.Concat(stdout, stderr)
	return false, string(output[:min(len(output), maxOutput)]), nil
}
