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
	expanded := slices.Clone(command)
	for i := range expanded {
		expanded[i] = criconfig.Expand(expanded[i], func(name string) (string, bool) { return literalEnv(c, name) })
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

// literalEnv returns the value of the last variable with that name.
func literalEnv(c *v1.Container, name string) (string, bool) {
	for _, v := range slices.Backward(c.Env) {
		if v.Name == name {
			return v.Value, true
		}
	}
	return "", false
}
