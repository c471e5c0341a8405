package volumemanager

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// An op is a kind of step.
type op string

const (
	setUp         op = "set up"
	grow          op = "grow"
	retain        op = "retain" // leave the volume as it is
	cleanSubPaths op = "unmount the subPaths"
	tearDown      op = "tear down"
	removePod     op = "remove the pod's directory"
)

// A step is one operation on a pod's volumes.
type step struct {
	op     op
	id     podvolumes.ID      // for retain and tearDown
	name   string             // the volume's name in the pod, for setUp and retain
	volume *podvolumes.Volume // for setUp and grow
	err    error              // the step's failure; for retain, why the content cannot be updated
}

// String describes the step for logs and problem reports.
func (s step) String() string {
	switch s.op {
	case setUp, grow, retain:
		return string(s.op) + " " + podvolumes.Describe(s.name)
	case tearDown:
		return fmt.Sprintf("%s volume %s of kind %s", s.op, s.id.Dir, s.id.Kind)
	default:
		return string(s.op)
	}
}

// A resolution is the result of resolving one of a pod's volumes.
type resolution struct {
	id      podvolumes.ID // if err is set, the ID of the existing volume of this name, or zero
	name    string
	volume  *podvolumes.Volume
	err     error
	kind    podvolumes.Kind // if err is set, the kind that the pod declares; "" for a claim
	blocked error           // why a resolved volume cannot be set up yet
}

// plan returns the ordered steps that bring a pod's volumes to the desired state, and the errors of
// the volumes that cannot make progress.
//
// A volume that the pod no longer lists remains until the pod terminates, because a container may
// still use it.
func plan(want intent, sweep bool, resolved []resolution, actual map[podvolumes.ID]volumeState) (steps []step, errs []error) {
	switch want {
	case intentNone:
		return nil, nil
	case intentMount:
		return planMount(resolved, actual)
	default:
		return planUnmount(sweep, actual), nil
	}
}

func planMount(resolved []resolution, actual map[podvolumes.ID]volumeState) (steps []step, errs []error) {
	for _, r := range resolved {
		have, exists := actual[r.id]
		err := r.err
		if err == nil && !have.verified {
			err = r.blocked
		}
		needsSetUp := !exists || !have.verified || r.id.Kind.RequiresRemount()
		switch {
		case err == nil && needsSetUp:
			steps = append(steps, step{op: setUp, name: r.name, id: r.id, volume: r.volume})
		case err == nil:
			// Already set up, perhaps under another name for the same claim: record the name.
			steps = append(steps, step{op: retain, name: r.name, id: r.id})
		case exists && have.complete:
			steps = append(steps, step{op: retain, name: r.name, id: r.id, err: err})
		default:
			errs = append(errs, err)
		}
		if err == nil && r.volume.GrowTo > cmp.Or(have.size, r.volume.ClaimedSize()) {
			steps = append(steps, step{op: grow, name: r.name, id: r.id, volume: r.volume})
		}
	}
	return steps, errs
}

// sequences divides steps into sequences that may run concurrently. The setup of each CSI volume has its own,
// because a driver may take minutes, which must not delay the pod's other volumes. The built-in plugins take
// one call at a time for a pod.
func sequences(steps []step) [][]*step {
	var all [][]*step
	index := map[podvolumes.ID]int{}
	for i := range steps {
		s := &steps[i]
		var key podvolumes.ID
		if s.id.Kind == podvolumes.CSI && s.op != tearDown {
			key = s.id
		}
		if _, exists := index[key]; !exists {
			index[key] = len(all)
			all = append(all, nil)
		}
		all[index[key]] = append(all[index[key]], s)
	}
	return all
}

func planUnmount(sweep bool, actual map[podvolumes.ID]volumeState) []step {
	steps := []step{{op: cleanSubPaths}}
	for id := range actual {
		steps = append(steps, step{op: tearDown, id: id})
	}
	slices.SortFunc(steps[1:], func(a, b step) int {
		return cmp.Or(cmp.Compare(a.id.Kind, b.id.Kind), cmp.Compare(a.id.Dir, b.id.Dir))
	})
	if sweep {
		steps = append(steps, step{op: removePod})
	}
	return steps
}
