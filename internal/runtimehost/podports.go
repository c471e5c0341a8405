package runtimehost

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

// repairPorts attaches running pods to the bridge and gives them the MTU. It enters the pods' network
// namespaces only if the host's interfaces show that one of them may need that.
func (r *networkReconciler) repairPorts(mtu int) error {
	veths, err := r.net.Veths(mtu)
	if err != nil {
		return err
	}
	ports := veths.Attached
	detached := false

	mayBePort := func(index int) bool { return !slices.Contains(r.foreignVeths, index) }
	if veths.WrongMTU || slices.ContainsFunc(veths.Others, mayBePort) {
		ports, detached, err = r.repairPods(mtu)
	}
	// The ports of a bridge that was deleted are detached too, but no process competes for them.
	if detached && veths.Bridge == r.bridgeIndex {
		r.cfg.Log.Warn("attached pods to the bridge again after another process detached them", "bridge", r.cfg.Bridge)
		r.detachments.add(time.Now())
	}
	if err != nil {
		return err
	}

	r.bridgeIndex = veths.Bridge
	r.foreignVeths = slices.DeleteFunc(veths.Others, func(index int) bool { return slices.Contains(ports, index) })
	if r.detachments.count > 0 {
		r.detachments.observe(podnet.ManagerOf(os.DirFS("/run"), ports), time.Now())
	}
	return nil
}

// repairPods repairs every pod. It returns the indexes of their ports, and whether any was detached.
func (r *networkReconciler) repairPods(mtu int) (ports []int, detached bool, _ error) {
	dir := r.cfg.criState("netns")
	namespaces, err := names(dir)
	if err != nil {
		return nil, false, err
	}

	var errs []error
	for _, name := range namespaces {
		port, err := r.net.RepairPod(filepath.Join(dir, name), mtu)
		errs = append(errs, err)
		ports = append(ports, port.Index)
		detached = detached || port.WasDetached
	}
	return ports, detached, errors.Join(errs...)
}

// detachmentMemory is how long the detachments by an unknown process are remembered after the last one.
const detachmentMemory = 10 * time.Minute

// detachments counts how often another process has taken pods off the bridge.
type detachments struct {
	count int
	last  time.Time
	// manager is the cause, if that is known.
	manager podnet.Manager
}

func (d *detachments) add(now time.Time) {
	d.count++
	d.last = now
}

// recur reports whether the detachments are a problem. A single one is only repaired.
func (d *detachments) recur() bool { return d.count > 1 }

// observe records the present manager of the ports, and forgets the detachments if their cause has ended.
// A manager has no state files while it restarts, which must not make its next detachment the first.
func (d *detachments) observe(manager podnet.Manager, now time.Time) {
	var none podnet.Manager
	switch {
	case manager != none:
		d.manager = manager
	case d.manager != none && d.recur(), now.Sub(d.last) >= detachmentMemory:
		*d = detachments{}
	}
}

func (d *detachments) problems(bridge string) []health.Problem {
	if !d.recur() {
		return nil
	}
	return []health.Problem{{
		Code:     health.PodNetworkContested,
		Severity: health.Warning,
		Message: cmp.Or(d.manager.Name, "another process") + " keeps detaching pods from the bridge " + bridge +
			", which cuts them off until the node attaches them again",
		Hint: cmp.Or(d.manager.Remedy, "make the host's network manager ignore the interfaces hf-* and veth*"),
	}}
}
