// Package upgrade installs new programs so that the last good programs run again if the new programs fail.
//
// A shell script undoes upgrades, because the new binary may not run and the old binary may predate the
// feature. The previous version may return until the new one has been ready after a reboot, so package
// statefile raises no format version while /var/lib/holdfast-upgrade/trial exists.
//
// The script holdfast-guard retains the installed programs, counts the unit's failed starts and undoes
// the upgrade. It makes those decisions without any Go code of the new version, and the packages call
// it too. This package has the parts that need a working binary: the installation of the single file,
// the check of new programs, and the report of a failed upgrade. It starts no goroutines.
package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// DefaultState is the guard's directory on a host.
const DefaultState State = statefile.UpgradeDir

// A State is the directory in which the guard retains the last good programs. It is outside the root
// directory, because programs belong to the host and not into a backup.
type State string

// read returns the content of one of the guard's files, or "" if it does not exist.
func (s State) read(name string) string {
	data, _ := os.ReadFile(filepath.Join(string(s), name))
	return strings.TrimSpace(string(data))
}

// belongsTo reports whether the programs were retained for the instance.
func (s State) belongsTo(in *instance.Instance) bool { return s.read("root") == in.Root }

// Problems returns an error if the last upgrade of the instance was undone.
func (s State) Problems(in *instance.Instance) []health.Problem {
	cause := s.read("failed")
	if cause == "" || !s.belongsTo(in) {
		return nil
	}
	return []health.Problem{{
		Code:     health.UpgradeFailed,
		Severity: health.Error,
		Object:   health.Object{Kind: "Host"},
		Message:  "an upgrade was undone, and the previous version runs: " + strings.ReplaceAll(cause, "\n", "; "),
		Hint:     `see "journalctl -u holdfast", and install a version that works; to remain on this one, run "holdfast-guard forget"`,
	}}
}

// Remove removes the programs and settings that were retained for the instance.
func (s State) Remove(in *instance.Instance) error {
	if !s.belongsTo(in) {
		return nil
	}
	if err := filetree.Remove(string(s)); err != nil {
		return fmt.Errorf("remove the programs that an upgrade has retained: %w", err)
	}
	return nil
}
