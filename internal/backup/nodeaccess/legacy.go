package nodeaccess

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// This file reads the host paths that earlier releases have recorded.

// addUnchecked adds a record that a release before 0.10.0 has written. Those releases recorded every template, so
// on a node with a restricted namespace, a user without access to the host may have chosen any of the paths.
func addUnchecked(usage *coverage.HostUsage, record hostPathsRecord) {
	if !usage.IsRestricted {
		usage.Volumes = append(usage.Volumes, record.Volumes...)
		return
	}
	for _, v := range record.Volumes {
		usage.Ignored = append(usage.Ignored, coverage.IgnoredVolume{Volume: v})
	}
}

// LinkHistory returns what shows the symlinks that the scheduled backups of a release before 0.11.0 have followed.
// apps are the applications of the node, if it runs.
func LinkHistory(in *instance.Instance, apps []control.Application) claimdata.LinkHistory {
	var status struct {
		Parts []struct {
			Name string    `json:"name"`
			Time time.Time `json:"time"`
		} `json:"parts"`
	}
	if data, err := os.ReadFile(filepath.Join(in.BackupsDir(), "status.json")); err == nil {
		_ = json.Unmarshal(data, &status) // Without the status, fewer links are followed.
	}

	history := claimdata.LinkHistory{LastRead: map[string]time.Time{}, WritableSince: claimdata.FirstTimes{}}
	for _, p := range status.Parts {
		history.LastRead[p.Name] = p.Time
	}
	// A stop deletes the workloads, so an application may be older than its objects.
	for _, app := range apps {
		if len(app.History) > 0 {
			history.WritableSince.Add(app.History[0].Time, app.HostPaths...)
		}
	}
	return history
}
