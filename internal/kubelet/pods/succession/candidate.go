package succession

import (
	"context"
	"errors"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
)

var errIncomplete = errors.New("the desired pods are not known yet")

// candidate finds the pods that have the data of w. With an error, some may be missing.
func (g *Gate) candidate(ctx context.Context, w Writer) (Candidate, error) {
	c := Candidate{Writer: w}
	others, err := g.others(ctx, w)
	errs := []error{err}

	if hasClaim(w) || slices.ContainsFunc(others, hasClaim) {
		c.Directories, err = g.cfg.Policy.Directories(ctx)
		errs = append(errs, err)
	}

	for _, other := range others {
		switch {
		case len(c.Directories.Shared(w.Data, other.Data)) == 0:
		case other.Pod == nil && other.Static && !g.cfg.Synced():
			errs = append(errs, errIncomplete) // its file may still exist, and then nothing stops it
		case g.canWrite(ctx, other):
			c.Others = append(c.Others, other)
		}
	}
	return c, errors.Join(errs...)
}

func hasClaim(w Writer) bool {
	return slices.ContainsFunc(w.Data, func(l poddata.Location) bool {
		_, _, isClaim := l.Claim()
		return isClaim
	})
}

// others returns the other pods that may have containers. With an error, some may be missing.
func (g *Gate) others(ctx context.Context, w Writer) ([]Writer, error) {
	var errs []error
	known := sets.New[types.UID]()
	for _, pod := range g.cfg.Desired() {
		known.Insert(pod.UID)
	}
	if !known.Has(w.UID) {
		return nil, errIncomplete // the update that adds the pod may go on to delete its predecessor
	}

	inRuntime := g.cfg.Observed()
	hasSandbox := sets.New[types.UID]()
	for _, pod := range inRuntime {
		hasSandbox.Insert(pod.UID)
	}

	var others []Writer
	for _, info := range g.cfg.Workers() {
		if info.Pod == nil {
			continue
		}
		known.Insert(info.UID)
		if info.UID != w.UID && info.State < lifecycle.Terminated {
			other := WriterOf(info.Pod)
			other.Terminating = info.State == lifecycle.Terminating
			other.Started = hasSandbox.Has(info.UID) || g.hasStarted(info.UID)
			others = append(others, other)
		}
	}

	for _, pod := range inRuntime {
		if known.Has(pod.UID) {
			continue
		}
		status, err := g.cfg.Inspect(ctx, pod.UID)
		if err == nil && hasLiveContainer(status) {
			others = append(others, orphanOf(&pod, status))
		}
		errs = append(errs, err)
	}
	return others, errors.Join(errs...)
}

// canWrite reports whether a pod may have a running container, now or later.
func (g *Gate) canWrite(ctx context.Context, w Writer) bool {
	if !w.Terminating {
		return true
	}
	status, err := g.cfg.Inspect(ctx, w.UID)
	return err != nil || hasLiveContainer(status)
}
