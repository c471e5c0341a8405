package podsync

import (
	"context"
	"log/slog"

	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// NewStopper returns the function [Syncer.StopOrphan] for a process that runs no kubelet. It emits no events, and
// its hooks reach a pod of the host network on loopback.
func NewStopper(runtime runtime, dirs dirs) func(context.Context, *observed.Status) error {
	return New(Config{
		Log:      slog.New(slog.DiscardHandler),
		Recorder: &record.FakeRecorder{}, // Without a channel, it discards the events.
		Runtime:  runtime,
		Dirs:     dirs,
		Node:     func() *criconfig.Node { return &criconfig.Node{IPs: []string{"127.0.0.1"}} },
	}).StopOrphan
}

// StopOrphan stops a pod whose spec is unknown, with the preStop hooks and grace periods that its containers
// record. It removes nothing.
func (s *Syncer) StopOrphan(ctx context.Context, status *observed.Status) error {
	return s.killPod(ctx, nil, status, s.cfg.OrphanGrace)
}
