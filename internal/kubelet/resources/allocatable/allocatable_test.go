package allocatable

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
)

// flakyCgroups fails each operation a given number of times.
type flakyCgroups struct{ resolveFailures, enforceFailures, reservedFailures int }

func fail(remaining *int) error {
	if *remaining == 0 {
		return nil
	}
	*remaining--
	return errors.New("busy")
}

func (c *flakyCgroups) Resolve(context.Context) error            { return fail(&c.resolveFailures) }
func (c *flakyCgroups) EnforceAllocatable(context.Context) error { return fail(&c.enforceFailures) }
func (*flakyCgroups) AllPods() string                            { return "/kubepods" }

func (c *flakyCgroups) EnforceReserved(context.Context, podcgroup.Reserved) error {
	return fail(&c.reservedFailures)
}

func TestEnforcer(t *testing.T) {
	const (
		enforced = "Normal NodeAllocatableEnforced Updated Node Allocatable limit across pods"
		failed   = `Warning FailedNodeAllocatableEnforcement Failed to update Node Allocatable Limits "/kubepods": busy`
	)
	for name, test := range map[string]struct {
		enabled  bool
		reserved []podcgroup.Reserved
		cgroups  flakyCgroups
		want     []string
	}{
		"disabled":          {},
		"first attempt":     {enabled: true, want: []string{enforced}},
		"slow runtime":      {enabled: true, cgroups: flakyCgroups{resolveFailures: 5}, want: []string{enforced}},
		"usage above limit": {enabled: true, cgroups: flakyCgroups{enforceFailures: 2}, want: []string{failed, failed, enforced}},
		"a reserved cgroup that appears late": {
			enabled: true, reserved: []podcgroup.Reserved{{Kind: "kube reserved", Cgroup: "/runtime"}}, cgroups: flakyCgroups{reservedFailures: 1},
			want: []string{
				enforced,
				`Warning FailedNodeAllocatableEnforcement Failed to enforce kube reserved cgroup limits on "/runtime": busy`,
				"Normal NodeAllocatableEnforced Updated limits on kube reserved cgroup /runtime",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				recorder := record.NewFakeRecorder(10)
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				e := &Enforcer{
					Enabled: test.enabled, Reserved: test.reserved, Cgroups: &test.cgroups,
					Recorder: recorder, Node: &v1.ObjectReference{}, Log: slog.New(slog.DiscardHandler),
				}
				if err := e.Run(ctx); err != nil || ctx.Err() == nil {
					t.Errorf("Run = %v with context error %v, want nil after the context is done", err, ctx.Err())
				}
				close(recorder.Events)
				var got []string
				for event := range recorder.Events {
					got = append(got, event)
				}
				if !slices.Equal(got, test.want) {
					t.Errorf("got events %q, want %q", got, test.want)
				}
			})
		})
	}
}
