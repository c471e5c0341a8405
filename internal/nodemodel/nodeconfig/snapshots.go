package nodeconfig

import (
	"cmp"
	"errors"
	"path/filepath"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Snapshots configures the backups that a node writes by itself.
type Snapshots struct {
	// Interval is the time between two snapshots. Default 12h; at least 1s, or 0s for no snapshots.
	Interval *metav1.Duration `json:"interval,omitempty"`
	// Retain is the number of snapshots to retain. Default 5; at least 1.
	Retain *int `json:"retain,omitempty"`
	// Dir is the absolute path of their directory. Default <rootDir>/snapshots.
	Dir string `json:"dir,omitempty"`
}

const (
	defaultSnapshotInterval = 12 * time.Hour
	defaultSnapshotCount    = 5
	minSnapshotInterval     = time.Second // the resolution of their file names
)

// NoSnapshots returns the settings that disable snapshots.
func NoSnapshots() Snapshots { return Snapshots{Interval: &metav1.Duration{}} }

// Period returns Interval or its default. 0 disables snapshots.
func (s Snapshots) Period() time.Duration {
	return ptr.Deref(s.Interval, metav1.Duration{Duration: defaultSnapshotInterval}).Duration
}

// Count returns Retain or its default.
func (s Snapshots) Count() int { return ptr.Deref(s.Retain, defaultSnapshotCount) }

// Path returns Dir or its default.
func (s Snapshots) Path(in *instance.Instance) string { return cmp.Or(s.Dir, in.Path("snapshots")) }

// checkSnapshots returns all errors of the section snapshots.
func (c Config) checkSnapshots() error {
	var errs []error
	s := c.Snapshots
	if period := s.Period(); period != 0 && period < minSnapshotInterval {
		errs = append(errs, fielderror.Errorf("snapshots.interval", "%v: want at least %v, or 0s for no snapshots", period, minSnapshotInterval))
	}
	if s.Count() < 1 {
		errs = append(errs, fielderror.Errorf("snapshots.retain", "%d: want at least 1 (for no snapshots, set snapshots.interval to 0s)", s.Count()))
	}
	if s.Dir != "" && !filepath.IsAbs(s.Dir) {
		errs = append(errs, fielderror.Errorf("snapshots.dir", "%q: want an absolute path", s.Dir))
	}
	if s.Dir == "" {
		return errors.Join(errs...)
	}

	// In these directories, each snapshot would contain the earlier snapshots, or would be removed along
	// with the node.
	in := instance.Instance{Root: c.RootDir}
	reserved := []string{c.ManifestDir, in.Path("state"), in.Path("pki"), in.Path("etcd"), in.Path("kubelet"), in.Path("containerd"), in.Path("logs")}
	for _, dir := range reserved {
		if fspath.Within(s.Dir, dir) {
			errs = append(errs, fielderror.Errorf("snapshots.dir", "%q is inside %s: choose a directory of its own", s.Dir, dir))
		}
	}
	return errors.Join(errs...)
}
