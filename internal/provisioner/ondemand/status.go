package ondemand

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Reasons of events on claims, as emitted by the CSI external-provisioner and external-resizer.
const (
	reasonProvisioning    = "Provisioning"
	reasonProvisioned     = "ProvisioningSucceeded"
	reasonProvisionFailed = "ProvisioningFailed"
	reasonResized         = "VolumeResizeSuccessful"
	reasonResizeFailed    = "VolumeResizeFailed"
)

// reportFailure logs and counts a failed step, and emits an event on the affected object.
func (p *Provisioner) reportFailure(s step, v *volume, err error) {
	p.cfg.Log.Warn("cannot sync a directory volume", "volume", v.name, "op", s, "err", err)
	p.metrics.failures.WithLabelValues(string(s)).Inc()
	switch {
	case s == provision:
		p.cfg.Events.Event(v.claim, corev1.EventTypeWarning, reasonProvisionFailed, err.Error())
	case s == expand:
		p.cfg.Events.Event(v.claim, corev1.EventTypeWarning, reasonResizeFailed, err.Error())
	case v.failureReason(s) != "":
		p.warn(v, v.failureReason(s), err)
	}
}

// warn emits a warning on a volume's PV. It also goes to a bound claim, whose owner may not be allowed to read the PV.
func (p *Provisioner) warn(v *volume, reason string, err error) {
	p.cfg.Events.Event(v.pv, corev1.EventTypeWarning, reason, err.Error())
	if localpv.Bound(v.pv) {
		p.cfg.Events.Eventf(localpv.BoundClaim(v.pv), corev1.EventTypeWarning, reason, "PersistentVolume %s: %v", v.pv.Name, err)
	}
}

// status describes a volume after step s returned err.
func (v *volume) status(s step, err error, node lifecycle.Node) lifecycle.Status {
	status := lifecycle.Status{Mode: corev1.PersistentVolumeFilesystem}
	status.State, status.Reason = v.state(s, err)
	if v.claim != nil {
		status.Class = helpers.GetPersistentVolumeClaimClass(v.claim)
		status.Claim = claimKey(v.claim)
		status.Bytes = requested(v.claim)
	}
	if v.dir != nil || v.purging {
		status.Class = v.pool.class
		status.Path = v.hostPath()
	}

	if v.dir != nil {
		status.Bytes = v.dir.Bytes
		status.Used = v.dir.Used
		status.Unfilled = v.dir.Unfilled
		if v.dir.Enforced {
			status.Limit = string(v.dir.Limit)
		}
	}
	if pv := v.pv; pv != nil {
		status.PV = pv.Name
		status.Class = pv.Spec.StorageClassName
		status.Path = pv.Spec.Local.Path
		status.Bytes = pv.Spec.Capacity.Storage().Value()
		status.Claim = localpv.ClaimName(pv)
	}

	switch {
	case s == markStale:
		status.Code = health.VolumeStale
		status.Reason = v.stale.Cause
		status.Hint = v.stale.Hint
	case status.State == lifecycle.StateVanished && v.pool == nil:
		status.Code = health.VolumeVanished
		status.Hint = "restore its class in directoryClassMap; or, if the directory is another node's, " + node.UnbindHint(v.pv)
	case status.State == lifecycle.StateVanished && v.pool.err == nil:
		status.Code = health.VolumeVanished
		status.Hint = v.vanishedHint(node)
	case node.Standalone && status.Claim != "" && v.isDamaged(s, err):
		status.Hint = shellword.Remedyf("run %q, which moves the damaged volume to the trash; or, to start with an empty volume, delete the claim and create it again",
			shellword.Command("holdfast restore").Flag("--claim", status.Claim).Flag("--overwrite").Arg("BACKUP"))
	case status.State == lifecycle.StateTrash:
		status.Owner = v.dir.Claim
	case status.State == lifecycle.StateHeld && v.dir.Err == nil:
		status.Owner = v.dir.Claim
		status.Code = health.VolumeHeld
		status.Hint = node.HeldHint(tenant(v.dirName, v.dir.Record), status.Path)
	case status.State == lifecycle.StateReleased && v.dir != nil && retained(v.pv):
		status.Hint = node.RetainedHint(v.pv, tenant(v.dirName, v.dir.Record)) + "; to delete the data, set the reclaim policy to Delete"
	case status.State == lifecycle.StateBound && v.dir != nil && v.dir.Limit != "" && !v.dir.Enforced:
		status.Code = health.VolumeQuotaLost
		status.Warning = fmt.Sprintf("its %s is not in effect, so nothing enforces its size", v.dir.Limit)
		status.Hint = "enable the filesystem's quotas again or, if the volume was copied, move its pool, which gives each volume a new quota"
	}
	return status
}

// isDamaged reports whether step s has found that the volume's record is intact, and its data is not.
func (v *volume) isDamaged(s step, err error) bool {
	if s == report && v.dir != nil && v.dir.Claim != "" {
		return errors.Is(err, fs.ErrNotExist) || dirpool.IsCorruption(err)
	}
	return errors.Is(err, dirpool.ErrDamaged)
}

// vanishedHint is the remedy for a PersistentVolume whose directory is not in its pool. The action
// that gives the claim its newest data comes first.
func (v *volume) vanishedHint(node lifecycle.Node) shellword.Remedy {
	unbind := node.UnbindHint(v.pv)
	undelete := shellword.Remedyf("run %q", node.VolumeCommand("undelete", v.name))
	if v.successor != "" {
		unbind += shellword.Remedyf(": the claim then gets its newer data, volume %s", v.successor)
	}
	switch {
	case !v.pool.hasDeleted(v.name) && v.successor == "" && node.Standalone:
		return unbind + `; or put the directory back; or get its data from a backup with "holdfast restore --claim CLAIM BACKUP"`
	case !v.pool.hasDeleted(v.name):
		return unbind + "; or put the directory back"
	case v.successor != "":
		return unbind + "; or, for the older data, " + undelete
	default:
		return undelete + "; or " + unbind
	}
}

// state returns the state of a volume after step s returned err, and an explanation for the operator.
func (v *volume) state(s step, err error) (_ lifecycle.State, why string) {
	switch {
	case s == discard && (errors.Is(err, dirpool.ErrMounted) || errors.Is(err, errInUse)):
		return lifecycle.StateReleased, err.Error()
	case s == report && v.dir == nil:
		return lifecycle.StateVanished, err.Error()
	case err != nil:
		return lifecycle.StateFailed, err.Error()
	case s == provision && v.dir == nil && sourceOf(v.claim) != "":
		return lifecycle.StateOffered, "it is being cloned from claim " + sourceOf(v.claim)
	case s == provision:
		return lifecycle.StateOffered, ""
	case v.pv != nil && Adopted(v.pv) && v.pv.Status.Phase == corev1.VolumeReleased:
		return lifecycle.StateReleased, "adopted, and never deleted; remove the directory and the PersistentVolume manually"
	case v.pv != nil && Adopted(v.pv):
		return lifecycle.StateBound, "adopted; " + describeLimit(&dirpool.Volume{})
	case v.purging || v.dir == nil || s == discard:
		return lifecycle.StateCleaning, "it is being deleted"
	case v.deleted && dirpool.IsReplaced(v.dirName):
		return lifecycle.StateTrash, "replaced by other data, and retained until " + expiry(v.dir).Format(time.DateTime)
	case v.deleted:
		return lifecycle.StateTrash, "deleted; it can be undeleted until " + expiry(v.dir).Format(time.DateTime)
	case s == relocate:
		return lifecycle.StateBound, "its PersistentVolume is being replaced by one with the new path"
	case v.pv == nil && v.dir.Err != nil:
		return lifecycle.StateHeld, v.dir.Err.Error()
	case v.pv == nil:
		return lifecycle.StateHeld, fmt.Sprintf("it contains the data of claim %s, and has no PersistentVolume", v.dir.Claim)
	case v.pv.Spec.ClaimRef == nil:
		return lifecycle.StateOffered, "with the data of claim " + v.dir.Claim
	case reclaimable(v.pv):
		return lifecycle.StateReleased, ""
	case v.pv.Status.Phase == corev1.VolumeReleased:
		return lifecycle.StateReleased, "retained by the Released PersistentVolume " + v.pv.Name
	default:
		return lifecycle.StateBound, describeLimit(v.dir)
	}
}

func describeLimit(dir *dirpool.Volume) string {
	if !dir.Enforced {
		return "no quota enforces its size"
	}
	if dir.Unreserved != "" {
		return fmt.Sprintf("limited by %s, whose space is not reserved: %s", dir.Limit, dir.Unreserved)
	}
	return "limited by " + string(dir.Limit)
}

// status describes a pool. It reports left, the bytes that the pool can still allocate, as its size.
func (p *pool) status(left int64, node lifecycle.Node) lifecycle.Status {
	if held, ok := errors.AsType[*dirpool.HeldError](p.err); ok {
		return lifecycle.Status{
			Class:  p.class,
			Path:   p.HostDir,
			State:  lifecycle.StateFailed,
			Reason: held.Cause,
			Code:   health.PoolHeld,
			Hint:   shellword.Remedyf("%s; or, if no other node uses the directory and its present content is what you want, pass it to %q", held.Remedy, node.VolumeCommand("takeover")),
		}
	}
	if p.err != nil {
		return lifecycle.Status{Class: p.class, Path: p.HostDir, State: lifecycle.StateFailed, Reason: p.err.Error()}
	}

	return lifecycle.Status{
		Class:  p.class,
		Path:   p.HostDir,
		Bytes:  left,
		State:  lifecycle.StateFree,
		Reason: "capacity for directory volumes",
	}
}

type metrics struct {
	volumes, provisioned, available *prometheus.GaugeVec
	failures                        *prometheus.CounterVec
	// classes has a key for each class that has series. Its values are unused.
	classes map[string]int64
}

func newMetrics(r prometheus.Registerer) metrics {
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"class"})
	}
	m := metrics{
		volumes:     gauge("holdfast_directory_volumes", "Directory volumes on the disk."),
		provisioned: gauge("holdfast_directory_provisioned_bytes", "Sum of the sizes of directory volumes."),
		available:   gauge("holdfast_directory_available_bytes", "Capacity available for new directory volumes."),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "holdfast_directory_failures_total", Help: "Failed operations on directory volumes, excluding repeats of the same failure.",
		}, []string{"step"}),
	}
	if r != nil {
		r.MustRegister(m.volumes, m.provisioned, m.available, m.failures)
	}
	return m
}

func (m *metrics) observe(pools []*pool, left map[string]int64) {
	for class := range m.classes {
		if _, exists := left[class]; !exists {
			m.volumes.DeleteLabelValues(class)
			m.provisioned.DeleteLabelValues(class)
			m.available.DeleteLabelValues(class)
		}
	}

	m.classes = left
	for _, p := range pools {
		var sum float64
		for _, v := range p.Volumes {
			sum += float64(v.Bytes)
		}
		m.volumes.WithLabelValues(p.class).Set(float64(len(p.Volumes)))
		m.provisioned.WithLabelValues(p.class).Set(sum)
		m.available.WithLabelValues(p.class).Set(float64(left[p.class]))
	}
}
