package main

import (
	"context"
	"fmt"
	"os"
)

// holdfast is `holdfast up`.
type holdfast struct {
	cluster
	binary string
	args   []string
}

func newHoldfast(j job) (*holdfast, error) {
	h := &holdfast{binary: j.Holdfast, args: []string{"up"}}
	if j.Method.maxPods() == defaultMaxPods {
		return h, nil
	}
	h.args = append(h.args, "--config=node.yaml")
	const config = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nkubelet: {maxPods: %d}\n"
	return h, os.WriteFile("node.yaml", fmt.Appendf(nil, config, j.Method.maxPods()), 0o600)
}

func (h *holdfast) start(ctx context.Context, fail context.CancelCauseFunc) error {
	if err := startDaemon(ctx, fail, h.binary, h.args...); err != nil {
		return err
	}
	if err := h.connect(ctx, "/var/lib/holdfast/admin.kubeconfig"); err != nil {
		return err
	}
	return h.awaitReady(ctx)
}
