package appstatus

import (
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// The values of [control.Application.State].
const (
	Good        = "Good"
	Checking    = "Checking"
	Held        = "Held"
	OnTrial     = "OnTrial"
	Failed      = "Failed"
	RollingBack = "RollingBack"
	RolledBack  = "RolledBack"
	Paused      = "Paused"
	Stopped     = "Stopped"
)

// Degraded replaces Good in [Details.State] while the application has an error. Good only says that its
// revision has once worked.
const Degraded = "Degraded"

// NotReady replaces Good in [Summary.RowState] while the application is missing ready pods, and has no error yet.
const NotReady = "NotReady"

// State returns the state that the commands and the dashboard show.
func (d Details) State() string {
	if d.Application.State == Good && slices.ContainsFunc(slices.Concat(d.Problems, d.Silenced), health.Problem.IsError) {
		return Degraded
	}
	return d.Application.State
}

// AsShown returns a copy of apps in which each has its [Details.State]. It is not for JSON, whose readers know no
// state Degraded.
func AsShown(r *control.Report, apps []control.Application) []control.Application {
	shown := slices.Clone(apps)
	for i, app := range apps {
		shown[i].State = Of(r, app).State()
	}
	return shown
}

// A Summary is an application's row in "holdfast status" and in the dashboard.
type Summary struct {
	Name      string          `json:"name"`
	State     string          `json:"state"`
	Revision  int             `json:"revision,omitempty"`
	Workloads []health.Object `json:"workloads,omitempty"`
	// StaticPods have the names that the kubelet gives them.
	StaticPods []health.Object `json:"staticPods,omitempty"`
	// Ready and Desired count pods, apart from those of Jobs.
	Ready   int32 `json:"ready"`
	Desired int32 `json:"desired"`
	// Addresses are the host names, or else the first address of each Service that other hosts reach and
	// the host ports, or else the address of a pod on the host network, or else those of the other Services.
	Addresses []string `json:"addresses,omitempty"`
	Backup    Backup   `json:"backup,omitzero"`
}

// RowState returns the state that the row shows. In JSON the state stays Good, because programs know no NotReady.
func (s Summary) RowState() string {
	if s.State == Good && s.Ready < s.Desired {
		return NotReady
	}
	return s.State
}

// Backup describes the scheduled backups of an application's claims and host directories.
type Backup struct {
	// Oldest is the earliest of the volumes' last good backups. It is zero if no volume has a backup.
	Oldest time.Time `json:"oldest,omitzero"`
	// Incomplete is set if a volume has no backup, and is not excluded from backups.
	Incomplete bool `json:"incomplete,omitempty"`
	// Unknown is set with Incomplete if the report may omit backups.
	Unknown bool `json:"unknown,omitempty"`
}

// Summarize returns a row for each application of a report.
func Summarize(r *control.Report) []Summary {
	var rows []Summary
	for _, app := range r.Applications {
		rows = append(rows, Of(r, app).Summary())
	}
	return rows
}

// Summary returns the application's row.
func (d Details) Summary() Summary {
	app := d.Application
	s := Summary{Name: app.Name, State: d.State(), Revision: app.Revision, Workloads: app.Workloads, Addresses: d.addresses(), Backup: d.backup()}
	for _, w := range d.Workloads {
		if !isBatch(w.Kind) {
			s.Ready += min(w.Ready, w.Desired) // The surge of one workload must not hide the outage of another.
			s.Desired += w.Desired
		}
	}
	s.StaticPods = d.staticPods
	ready, unready := d.staticPodStates()
	s.Ready += int32(len(ready))
	s.Desired += int32(len(ready) + len(unready))
	return s
}

func (d Details) addresses() []string {
	if len(d.Application.Hosts) > 0 {
		return d.Application.Hosts
	}

	var external, internal []string
	for _, s := range d.Services {
		switch {
		case len(s.Addresses) == 0, s.Type == "ExternalName":
		case s.Type == "ClusterIP":
			internal = append(internal, s.Addresses[0])
		default:
			external = append(external, s.Addresses[0])
		}
	}
	for _, w := range d.Workloads {
		external = append(external, w.HostPorts...)
	}
	if len(external) > 0 {
		return external
	}
	for _, p := range d.Pods {
		if p.HostNetwork && p.IP != "" && !isBatch(p.Workload.Kind) {
			return []string{p.IP} // It declares no port.
		}
	}
	return internal
}

func (d Details) backup() Backup {
	var result Backup
	backups := slices.Clone(d.Backups)
	for _, volume := range volumesOf(d.Application) {
		backups = append(backups, backupOf(volume, d.Backups))
	}
	for _, b := range backups {
		switch {
		case b.Mode == wellknown.BackupExclude:
		case b.Last.IsZero():
			result.Incomplete = true
			result.Unknown = d.mayOmitBackups
		case result.Oldest.IsZero() || b.Last.Before(result.Oldest):
			result.Oldest = b.Last
		}
	}
	return result
}

// volumesOf returns an application's claims, and the host directories that it does not exclude from backups.
func volumesOf(app control.Application) []string {
	volumes := slices.Clone(app.Claims)
	for _, v := range app.HostVolumes {
		if v.Mode != wellknown.BackupExclude {
			volumes = append(volumes, v.Path)
		}
	}
	return volumes
}

// backupOf returns the entry of a volume, or else the entry of the nearest directory above it that is backed up.
func backupOf(volume string, backups []control.VolumeBackup) (nearest control.VolumeBackup) {
	for _, b := range backups {
		isAbove := fspath.Below(volume, b.Name) && b.Mode != wellknown.BackupExclude
		if (b.Name == volume || isAbove) && len(b.Name) > len(nearest.Name) {
			nearest = b
		}
	}
	return nearest
}

// backupsOf returns the entries of an application's volumes, and of the directories and disks inside them.
func backupsOf(app control.Application, backups []control.VolumeBackup) []control.VolumeBackup {
	names := map[string]bool{}
	for _, volume := range volumesOf(app) {
		own := backupOf(volume, backups)
		names[own.Name] = true
		for _, b := range backups {
			if own.Mode != wellknown.BackupExclude && fspath.Below(b.Name, volume) {
				names[b.Name] = true
			}
		}
	}
	return filter(backups, func(b control.VolumeBackup) bool { return names[b.Name] })
}
