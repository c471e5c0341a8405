package prober

import (
	"context"
	"errors"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// probeExec runs an exec probe, which succeeds if it exits with 0 in time. The command runs in the
// container's environment. $(NAME) expands only variables with a literal value in the spec, because
// the others are not known here.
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
		return false, err.Error(), nil
	case err != nil:
		return false, "", err
	}
	if code == 0 {
		return true, "", nil
	}
	output := slices.Concat(stdout, stderr)
	return false, string(output[:min(len(output), maxOutput)]), nil
}

func literalEnv(c *v1.Container, name string) (string, bool) {
	for i := range c.Env {
		if c.Env[i].Name == name && c.Env[i].ValueFrom == nil {
			return c.Env[i].Value, true
		}
	}
	return "", false
}
