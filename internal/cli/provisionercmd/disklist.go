package provisionercmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// A DiskRow is one disk, partition or directory in the table of "holdfast disks". Scripts depend on
// its JSON keys.
type DiskRow struct {
	// Name is the kernel name of a device, the volume name of a directory volume, and otherwise
	// Path.
	Name string `json:"name"`
	lifecycle.Status
	Device string `json:"device,omitempty"` // its path in /dev
	Model  string `json:"model,omitempty"`
	// Managed indicates that the row is an entry of the provisioner: a disk in a discovery directory, or a
	// directory that the provisioner manages.
	Managed bool `json:"managed"`
	// Replaced indicates that the row is data that a restore has replaced, in a trash outside the pools.
	Replaced bool `json:"replaced,omitempty"`
	// UsedAtLeast indicates that Used is a lower bound, because the volume has too many files to count.
	UsedAtLeast bool `json:"usedAtLeast,omitempty"`
}

// joinDisks joins the host's block devices, the provisioner's entries and manually created
// PersistentVolumes into one table. A disk thus appears unused only if none of the three lists uses it.
// Devices come first, in order. inspect identifies the volume at the path of a PersistentVolume.
func joinDisks(disks []diskprobe.Disk, entries []lifecycle.Status, pvs []corev1.PersistentVolume, inspect func(path string) diskprobe.Entry) []DiskRow {
	var volumes []DiskRow
	for _, e := range entries {
		volumes = append(volumes, DiskRow{Name: cmp.Or(claimdata.VolumeAt(e.Path), e.Path), Status: e, Managed: true})
	}
	for _, pv := range manualVolumes(pvs, entries) {
		path := pathOf(&pv)
		volumes = append(volumes, DiskRow{Name: path, Status: statusOf(&pv, inspect(path))})
	}

	var rows []DiskRow
	unmatched := slices.Clone(volumes)
	for _, d := range disks {
		row := DiskRow{Status: lifecycle.Status{
			Path:     d.Path,
			Identity: d.Identity,
			Bytes:    d.Size,
			State:    stateOf(d.State),
			Reason:   d.Reason,
		}}
		isSameDevice := func(r DiskRow) bool {
			return r.Identity.Kind == diskprobe.Block && r.Identity.Device == d.Identity.Device
		}
		sharesStorage := func(r DiskRow) bool { return r.Identity.Kind != "" && r.Identity.Overlaps(d.Identity) }
		if i := slices.IndexFunc(unmatched, isSameDevice); i >= 0 {
			row = unmatched[i]
			unmatched = slices.Delete(unmatched, i, i+1)
		} else if i := slices.IndexFunc(volumes, sharesStorage); i >= 0 && row.unused() {
			row.State = lifecycle.StateInUse
			row.Reason = "it shares its storage with " + volumes[i].Path
		}
		row.Name = d.Name
		row.Device = d.Path
		row.Model = d.Model
		rows = append(rows, row)
	}

	rows = append(rows, unmatched...)
	// A leftover directory may have been given a new PersistentVolume manually.
	for i, row := range rows {
		isVolumeInside := func(r DiskRow) bool {
			return r.PV != "" && r.PV != row.PV && fspath.Within(r.Path, row.Path)
		}
		if j := slices.IndexFunc(volumes, isVolumeInside); j >= 0 && row.State == lifecycle.StateHeld {
			rows[i].State = lifecycle.StateInUse
			rows[i].Reason = "PersistentVolume " + volumes[j].PV + " uses it"
		}
	}
	return rows
}

// manualVolumes returns the PersistentVolumes that have a path on the host and are not among the provisioner's entries.
func manualVolumes(pvs []corev1.PersistentVolume, entries []lifecycle.Status) []corev1.PersistentVolume {
	return slices.DeleteFunc(slices.Clone(pvs), func(pv corev1.PersistentVolume) bool {
		return pathOf(&pv) == "" || slices.ContainsFunc(entries, func(e lifecycle.Status) bool { return e.PV == pv.Name })
	})
}

// unused reports whether nothing is known to use what a row describes.
func (r DiskRow) unused() bool {
	return r.State == lifecycle.StateHeld || r.State == lifecycle.StateFree
}

// CheckWipe returns the reason why a row must not be wiped, if any. It is not the only check: the
// provisioner checks its entries again, and the cleaner checks every device.
func (r DiskRow) CheckWipe() error {
	switch {
	case r.Code == health.VolumeStale:
		return fmt.Errorf("%q is not wiped: %s", r.Name, r.Explain())
	case erasable(r.State):
		return nil
	case r.State == lifecycle.StateFree && !r.Managed:
		return nil // A free device may still contain data: only its ends are known to be blank.
	case r.State == lifecycle.StateFailed && r.Managed && r.Identity.Kind != "":
		return nil // This may be a released volume that the provisioner cannot identify.
	case r.State == lifecycle.StateBound:
		return fmt.Errorf("%q is not wiped: claim %s has it: delete the claim first", r.Name, r.Claim)
	case r.Reason != "":
		return fmt.Errorf("%q is not wiped: its state is %q: %s", r.Name, r.State, r.Explain())
	default:
		return fmt.Errorf("%q is not wiped: its state is %q", r.Name, r.State)
	}
}

func pathOf(pv *corev1.PersistentVolume) string {
	switch {
	case pv.Spec.Local != nil:
		return pv.Spec.Local.Path
	case pv.Spec.HostPath != nil:
		return pv.Spec.HostPath.Path
	default:
		return ""
	}
}

// statusOf describes a PersistentVolume that the provisioner does not manage.
func statusOf(pv *corev1.PersistentVolume, found diskprobe.Entry) lifecycle.Status {
	s := lifecycle.Status{
		Class:    pv.Spec.StorageClassName,
		Path:     pathOf(pv),
		Identity: found.Identity,
		Bytes:    pv.Spec.Capacity.Storage().Value(),
		PV:       pv.Name,
		State:    lifecycle.StateOffered,
		Reason:   "PersistentVolume " + pv.Name + " is not the provisioner's",
	}
	if errors.Is(found.Err, diskprobe.ErrTimeout) {
		s.Reason = "the filesystem of PersistentVolume " + pv.Name + " is not responding"
	}
	if ref := pv.Spec.ClaimRef; ref != nil && ref.UID != "" {
		s.State = lifecycle.StateBound
		s.Claim = ref.Namespace + "/" + ref.Name
	}

	if pv.Status.Phase == corev1.VolumeReleased || pv.Status.Phase == corev1.VolumeFailed {
		s.State = lifecycle.StateReleased
	}
	return s
}

func stateOf(s diskprobe.DiskState) lifecycle.State {
	switch s {
	case diskprobe.DiskSystem:
		return lifecycle.StateSystem
	case diskprobe.DiskInUse:
		return lifecycle.StateInUse
	case diskprobe.DiskForeign:
		return lifecycle.StateHeld
	case diskprobe.DiskFree:
		return lifecycle.StateFree
	default:
		return lifecycle.StateFailed
	}
}

// printDisks writes rows in a format.
func printDisks(w io.Writer, rows []DiskRow, format cli.Format, now time.Time) error {
	if done, err := format.Data(w, append([]DiskRow{}, rows...)); done {
		return err
	}
	heads := []string{"name", "size", "state", "class", "claim", "used"}
	if format == cli.Wide {
		heads = append(heads, "volume", "path", "model", "last wipe")
	}

	grid := cli.NewGrid(w, append(heads, "why")...)
	for _, r := range rows {
		cells := []any{r.Name, cli.Size(uint64(r.Bytes)), r.State, r.Class, cmp.Or(r.Claim, r.Owner), r.usage()}
		if format == cli.Wide {
			var wipe string
			if r.LastWipe != nil {
				wipe = r.LastWipe.Method + ", " + cli.Age(r.LastWipe.Started, now) + " ago"
			}
			cells = append(cells, r.PV, r.Path, r.Model, wipe)
		}
		grid.Row(append(cells, r.Explain())...)
	}
	return grid.Flush()
}
