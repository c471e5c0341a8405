package reconciler

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

// A report is the published status of a path. The zero report means that there is no volume.
type report struct {
	lifecycle.Status
	event  string // the event reason, if any
	pv     *v1.PersistentVolume
	record lifecycle.Record
}

func newReport(f lifecycle.Facts, step lifecycle.Step) report {
	s := lifecycle.Status{
		Class:    f.ClassName,
		Path:     f.Path,
		Mode:     f.Class.VolumeMode,
		State:    step.State,
		Reason:   step.Message,
		LastWipe: f.Record.Proof,
	}
	s.Code = step.Code
	s.Hint = step.Hint
	if f.Entry.Err == nil {
		s.Identity = f.Entry.Identity
		s.Bytes = f.Entry.Size
		s.Limit = lifecycle.LimitDisk
	}

	if f.PV == nil && f.Record.Recoverable() {
		s.Owner = f.Record.Claim
	}
	if f.PV != nil {
		s.PV = f.PV.Name
		s.Mode = localpv.Mode(f.PV)
		s.Claim = localpv.ClaimName(f.PV)
		if s.State == lifecycle.StateVanished {
			s.Hint = vanishedHint(f.PV, f.Entry.Err)
		}
	}
	return report{Status: s, event: step.Reason, pv: f.PV, record: f.Record}
}

// vanishedHint returns the remedy for a PV whose disk has vanished with the given error.
func vanishedHint(pv *v1.PersistentVolume, err error) shellword.Remedy {
	switch {
	case localpv.Reclaimable(pv):
		return "its claim is gone, so delete its PersistentVolume; the disk is still wiped if it returns"
	case localpv.Released(pv):
		return "its claim is gone; delete its PersistentVolume if the retained data is lost or no longer needed"
	case errors.Is(err, syscall.EIO):
		// While a pod has the failed filesystem mounted, a new mount of the disk gets the same filesystem.
		return "stop its pods, which keep the failed filesystem mounted, and then unmount, repair and mount its disk; " +
			"if the disk is lost, delete the claim and then its PersistentVolume"
	default:
		return "attach or mount its disk again; if the disk is lost, delete the claim and then its PersistentVolume"
	}
}

// wipeIsDue reports whether the volume's PV is released and waits for its wipe.
func (r report) wipeIsDue() bool {
	return r.pv != nil && localpv.Reclaimable(r.pv) && r.State != lifecycle.StateHeld
}

// diskIsMissing reports whether the path of the volume's PV leads to no disk or to another disk.
func (r report) diskIsMissing() bool {
	return r.pv != nil && slices.Contains([]string{lifecycle.ReasonVanished, lifecycle.ReasonReplaced, lifecycle.ReasonLost}, r.event)
}

func (r report) condition() telemetry.VolumeCondition {
	return telemetry.VolumeCondition{Class: r.Class, PV: r.PV, Reason: r.event}
}

// publish stores an outcome. It emits an event only when the outcome has changed.
func (r *Reconciler) publish(path string, out outcome) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unsynced.Delete(path)
	switch {
	case out.err == nil:
		r.pending.Delete(path)
	case errors.Is(out.err, errStale):
		return
	case out.err.Error() != out.Reason:
		// An error that is itself the reason in the status is logged with the event below.
		r.cfg.Log.Warn("cannot update a volume", "path", path, "err", out.err)
	}

	old := r.reports[path]
	r.reports[path] = out.report
	if out.State == "" {
		delete(r.reports, path)
		delete(r.observations, path)
		delete(r.ownerSearches, path)
	}

	r.cfg.Metrics.StatusChanged(old.Status, out.Status)
	r.cfg.Metrics.DiskMissing.Update(old.Status, out.Status, out.diskIsMissing())
	r.cfg.Metrics.Conditions.Update(old.condition(), out.condition())
	r.cfg.Metrics.WipePending.Update(old.Status, out.Status, out.wipeIsDue())
	switch {
	case out.event == "", out.event == old.event && out.Reason == old.Reason && out.Hint == old.Hint:
		// There is nothing new to emit.
	case out.event == lifecycle.ReasonGrown:
		r.cfg.Events.Normal(out.pv, path, out.event, out.Reason)
	default:
		r.cfg.Events.Warning(out.pv, path, out.event, out.Explain())
		if out.pv != nil && localpv.Bound(out.pv) { // The claim's owner may not be allowed to read the PV.
			r.cfg.Events.ClaimWarning(out.pv, out.event, out.Explain())
		}
		isFailure := out.event != lifecycle.ReasonInUse && out.event != lifecycle.ReasonWithdrawn
		if out.wipeIsDue() && isFailure {
			r.cfg.Metrics.DeleteFailed(out.record)
		}
	}
}

// Entries returns the status of every volume, sorted by path, followed by the discovery directories
// that cannot be used.
func (r *Reconciler) Entries() []lifecycle.Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	entries := make([]lifecycle.Status, 0, len(r.reports))
	for _, path := range slices.Sorted(maps.Keys(r.reports)) {
		entries = append(entries, r.reports[path].Status)
	}
	scan := r.cfg.Cache.Scan()
	for _, name := range slices.Sorted(maps.Keys(scan.Failed)) {
		entries = append(entries, lifecycle.Status{
			Class:  name,
			Path:   scan.Settings.StorageClassMap[name].HostDir,
			State:  lifecycle.StateFailed,
			Reason: scan.Failed[name].Error(),
		})
	}
	return entries
}

// EmptyClasses returns a status for the discovery directory of each class that has no entry there.
func (r *Reconciler) EmptyClasses() (empty []lifecycle.Status) {
	scan := r.cfg.Cache.Scan()
	if scan.Settings == nil {
		return nil
	}
	hasEntry := map[string]bool{}
	for _, e := range scan.Entries {
		hasEntry[e.Class] = true
	}

	for _, name := range scan.Settings.ClassNames() {
		if hasEntry[name] || scan.Failed[name] != nil {
			continue
		}
		class := scan.Settings.StorageClassMap[name]
		reason := "has no entry; link a device in it, or mount a filesystem on a subdirectory"
		switch {
		case class.DeviceSelector != nil && (class.DeviceSelector.Frozen || len(class.DeviceSelector.EmptyKeys) > 0):
			reason = "has no entry, because a key of its deviceSelector is empty or ignored; correct or remove that key"
		case class.DeviceSelector != nil:
			reason = "has no entry, because the deviceSelector has selected no disk"
		case class.NamePattern != "*":
			reason = fmt.Sprintf("has no entry that matches the namePattern %q", class.NamePattern)
		}
		empty = append(empty, lifecycle.Status{Class: name, Path: class.HostDir, State: lifecycle.StateIgnored, Reason: reason})
	}
	return empty
}

// PodsWarning returns a warning if inv cannot see which volumes pods use, and otherwise "".
func PodsWarning(inv *diskprobe.Inventory) string {
	if err := inv.CheckPodsDir(); err != nil {
		return fmt.Sprintf("cannot read the kubelet's pods directory (%v), so a volume may be wiped while the container of a force-deleted pod still uses it; "+
			"mount the host's /var/lib/kubelet/pods at that path, read-only and with mountPropagation HostToContainer, or set --kubelet-pods-dir", err)
	}
	return ""
}

// warnAboutPods emits the result of [PodsWarning] as an event and a metric. It is called at every
// resync, because events expire.
func (r *Reconciler) warnAboutPods() {
	visible := 1.0
	if warning := PodsWarning(r.cfg.Inventory); warning != "" {
		visible = 0
		r.cfg.Events.NodeWarning(lifecycle.ReasonPodsNotVisible, warning)
	}
	r.cfg.Metrics.PodsVisible.Set(visible)
}

// Ready returns nil once every entry of the first scan has been synced, as long as at least one
// class is usable. No single entry affects it.
func (r *Reconciler) Ready() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.running:
		return errNotRunning
	case len(r.unsynced) > 0:
		return fmt.Errorf("%d entries have not been synced yet", len(r.unsynced))
	}
	if problems, classes := r.classProblems(); len(problems) == classes {
		return errors.Join(problems...)
	}
	return nil
}

// Settled reports whether every class of s is usable and every volume that can be offered has its
// PV.
func (r *Reconciler) Settled(s *settings.Settings) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.running || len(r.pending) > 0 || r.cfg.Cache.Scan().Settings != s {
		return false
	}
	problems, _ := r.classProblems()
	return len(problems) == 0 && !r.cfg.Cache.HasChanged()
}

func (r *Reconciler) classProblems() (problems []error, classes int) {
	scan := r.cfg.Cache.Scan()
	for _, name := range scan.Settings.ClassNames() {
		if err := scan.Failed[name]; err != nil {
			problems = append(problems, err)
		} else if r.cfg.Cache.StorageClass(name) == nil {
			problems = append(problems, fmt.Errorf("class %q: the StorageClass does not exist", name))
		}
	}
	return problems, len(scan.Settings.StorageClassMap)
}

// reportedState returns the state that was last published for a path.
func (r *Reconciler) reportedState(path string) lifecycle.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reports[path].State
}
