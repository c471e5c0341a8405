package ondemand

import (
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Reasons of events on claims, as emitted by the CSI external-provisioner and external-resizer.
const (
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
	case s == report:
		p.cfg.Events.Event(v.pv, corev1.EventTypeWarning, lifecycle.ReasonVanished, err.Error())
	case v.pv != nil && reclaimable(v.pv):
		p.cfg.Events.Event(v.pv, corev1.EventTypeWarning, lifecycle.ReasonFailedDelete, err.Error())
	}
}

// status describes a volume after step s returned err.
func (v *volume) status(s step, err error) lifecycle.Status {
	status := lifecycle.Status{Mode: corev1.PersistentVolumeFilesystem}
	status.State, status.Reason = v.state(s, err)
	if v.claim != nil {
		status.Class, status.Claim, status.Bytes = helpers.GetPersistentVolumeClaimClass(v.claim), claimKey(v.claim), requested(v.claim)
	}
	if v.dir != nil || v.trashed {
		status.Class, status.Path = v.pool.class, v.hostPath()
	}
	if v.dir != nil {
		status.Bytes = v.dir.Bytes
	}
	if pv := v.pv; pv != nil {
		status.PV, status.Class, status.Path, status.Bytes = pv.Name, pv.Spec.StorageClassName, pv.Spec.Local.Path, pv.Spec.Capacity.Storage().Value()
		if ref := pv.Spec.ClaimRef; ref != nil {
			status.Claim = ref.Namespace + "/" + ref.Name
		}
	}
	return status
}

func (v *volume) state(s step, err error) (_ lifecycle.State, why string) {
	switch {
	case s == discard && (errors.Is(err, dirpool.ErrMounted) || errors.Is(err, errInUse)):
		return lifecycle.StateReleased, err.Error()
	case s == report && v.dir == nil:
		return lifecycle.StateVanished, err.Error()
	case err != nil:
		return lifecycle.StateFailed, err.Error()
	case s == provision:
		return lifecycle.StateOffered, ""
	case v.pv != nil && adopted(v.pv) && v.pv.Status.Phase == corev1.VolumeReleased:
		return lifecycle.StateReleased, "adopted, and never deleted; remove the directory and the PersistentVolume manually"
	case v.pv != nil && adopted(v.pv):
		return lifecycle.StateBound, "adopted; " + describeLimit("")
	case v.trashed || v.dir == nil:
		return lifecycle.StateCleaning, "it is being deleted"
	case v.pv == nil && v.dir.Err != nil:
		return lifecycle.StateHeld, v.dir.Err.Error()
	case v.pv == nil && v.dir.Kept:
		return lifecycle.StateHeld, fmt.Sprintf("uninstall kept it, and the next claim %s gets it back; wipe it to reclaim the space", v.dir.Claim)
	case v.pv == nil:
		return lifecycle.StateHeld, fmt.Sprintf("it was created for claim %s and has no PersistentVolume; wipe it, or recover it with the annotation %s=%s on a new claim",
			v.dir.Claim, annRecover, v.name)
	case v.pv.Spec.ClaimRef == nil:
		return lifecycle.StateOffered, "with the data of claim " + v.dir.Claim
	case reclaimable(v.pv):
		return lifecycle.StateReleased, ""
	case v.pv.Status.Phase == corev1.VolumeReleased:
		return lifecycle.StateReleased, "retained; set its reclaim policy to Delete to delete it"
	default:
		return lifecycle.StateBound, describeLimit(v.dir.Limit)
	}
}

func describeLimit(limit dirpool.Limit) string {
	if limit == "" {
		return "no quota enforces its size"
	}
	return "limited by " + string(limit)
}

// status describes a pool. Its size is the available capacity.
func (p *pool) status(left int64) lifecycle.Status {
	if p.err != nil {
		return lifecycle.Status{Class: p.class, Path: p.HostDir, State: lifecycle.StateFailed, Reason: p.err.Error()}
	}
	return lifecycle.Status{Class: p.class, Path: p.HostDir, Bytes: left, State: lifecycle.StateFree, Reason: "capacity for directory volumes"}
}

type metrics struct {
	volumes, provisioned, available *prometheus.GaugeVec
	failures                        *prometheus.CounterVec
	classes                         map[string]int64 // keyed by the classes that have series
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
			Name: "holdfast_directory_failures_total", Help: "Failed steps of directory volumes, without repeats of the same failure.",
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
