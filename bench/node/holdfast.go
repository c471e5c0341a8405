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
	var settings string
	if j.Method.maxPods() != defaultMaxPods {
		settings += fmt.Sprintf("kubelet: {maxPods: %d}\n", j.Method.maxPods())
	}
	if j.Phase == phaseCrun {
		settings += fmt.Sprintf("runtimeHandlers: [{name: crun, binary: %q, default: true}]\n", j.Crun)
	}
	if settings == "" {
		return h, nil
	}
	h.args = append(h.args, "--config=node.yaml")
	return h, os.WriteFile("node.yaml", []byte("apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\n"+settings), 0o600)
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
