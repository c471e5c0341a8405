package migrate

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A LinkHistory shows which symlinks the scheduled backups of a release before 0.11.0 have followed. Those releases
// did not record the owner's links. A session records each link that WasFollowed accepts.
//
// The links are not recorded all at once, because a disk with a link may be missing at that moment.
type LinkHistory struct {
	Node *instance.Instance
	Gate *claimdata.Gate
	// Applications are those of the node, if it runs, and Writable is [claimdata.SessionConfig.Writable].
	Applications []control.Application
	Writable     []string
}

// WasFollowed implements [claimdata.SessionConfig.WasFollowed]. It reports whether a backup has read a volume through a
// link that is older than all workloads that can write to its directory. The backup alone is no proof, because 0.9.0
// followed the links of containers too.
//
// No container can set the change time of a file. A rename updates it, but only for the file that is renamed, so the
// same must hold for the link's parents, as far as a container can rename them.
func (h LinkHistory) WasFollowed(claim, link string, stores []claimdata.Objects) bool {
	writable := slices.Clone(h.Writable)
	for _, objects := range stores {
		writable = append(writable, objects.WritablePaths()...)
	}
	since := h.writableSince(stores)
	lastBackup := h.lastBackup(claim)

	for path := link; h.Gate.WritableAbove(path, writable) != ""; path = filepath.Dir(path) {
		var stat unix.Stat_t
		if unix.Lstat(path, &stat) != nil {
			return false
		}
		changed := time.Unix(stat.Ctim.Unix())
		older := slices.DeleteFunc(slices.Clone(writable), func(dir string) bool { return since[filepath.Clean(dir)].After(changed) })
		if !changed.Before(lastBackup) || h.Gate.WritableAbove(path, older) != "" {
			return false
		}
	}
	return true
}

// lastBackup returns the time of the last good backup of a claim or a host directory, or zero.
func (h LinkHistory) lastBackup(claim string) time.Time {
	var status struct {
		Parts []struct {
			Name string    `json:"name"`
			Time time.Time `json:"time"`
		} `json:"parts"`
	}
	if data, err := os.ReadFile(filepath.Join(h.Node.BackupsDir(), "status.json")); err == nil {
		_ = json.Unmarshal(data, &status) // Without the status, fewer links are followed.
	}
	for _, part := range status.Parts {
		if part.Name == claim {
			return part.Time
		}
	}
	return time.Time{}
}

// writableSince returns the age of the paths that pods can write, as far as it is known.
func (h LinkHistory) writableSince(stores []claimdata.Objects) claimdata.FirstTimes {
	since := claimdata.FirstTimes{}
	// A stop deletes the workloads, so an application may be older than its objects.
	for _, app := range h.Applications {
		if len(app.History) > 0 {
			since.Add(app.History[0].Time, app.HostPaths...)
		}
	}
	for _, objects := range stores {
		for path, created := range objects.WritableSince {
			since.Add(created, path)
		}
		for _, pv := range objects.Volumes {
			if pv.Spec.Local != nil || pv.Spec.HostPath != nil {
				since.Add(pv.CreationTimestamp.Time, localpv.Path(pv))
			}
		}
	}
	return since
}
