package ondemand

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

const (
	// lowSpacePercent is the free space below which the volumes of a filesystem are measured. It is
	// above the kubelet's default eviction threshold of 10%, so that the warning comes first.
	lowSpacePercent = 15
	// measurePeriod limits how often the volumes of a nearly full filesystem are walked.
	measurePeriod = 5 * time.Minute
	// warningCheckPeriod is how often the free space is checked while a volume fills its filesystem, so
	// that the warning ends soon after space is freed.
	warningCheckPeriod = 10 * time.Second
)

// A meter measures directories in the background. It is safe for concurrent use.
type meter struct {
	measured notify.Signal // notified after each measurement
	running  sync.WaitGroup

	mu   sync.Mutex       // guards the fields below
	busy bool             // a measurement is running
	at   time.Time        // the end of the last measurement
	used map[string]int64 // bytes by path; replaced, never modified
}

// usage returns the last results and their time, and starts measuring paths if those are old or incomplete.
func (m *meter) usage(ctx context.Context, paths []string) (map[string]int64, time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	incomplete := slices.ContainsFunc(paths, func(path string) bool {
		_, ok := m.used[path]
		return !ok
	})
	if len(paths) == 0 {
		m.used = nil
	} else if !m.busy && (incomplete || time.Since(m.at) >= measurePeriod) {
		m.busy = true
		m.running.Go(func() { m.measure(ctx, paths) })
	}
	return m.used, m.at
}

func (m *meter) measure(ctx context.Context, paths []string) {
	used := map[string]int64{}
	for _, path := range paths {
		usage, _ := diskusage.Measure(ctx, path, diskusage.Options{Background: true}) // After an error, usage is a lower bound.
		used[path] = int64(usage.Bytes)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.busy = false
	m.at = time.Now()
	m.used = used
	m.measured.Notify()
}

// spaceWarnings returns a warning for each volume that is responsible for a nearly full filesystem.
// Such a volume uses a tenth of the filesystem, or more than both its own size and the free space.
func (p *Provisioner) spaceWarnings(ctx context.Context, volumes []*volume) map[*volume]spaceWarning {
	var suspects []*volume
	var paths []string
	for _, v := range volumes {
		if v.dir == nil || v.deleted || v.dir.Limit == dirpool.ImageFile {
			continue
		}
		if fs := v.pool.Filesystem; fs.Free >= fs.Size/100*lowSpacePercent {
			continue
		}
		suspects = append(suspects, v)
		if !v.dir.Counted {
			paths = append(paths, v.pool.Pool().Path(v.dirName))
		}
	}

	measured, at := p.meter.usage(ctx, paths)
	warnings := map[*volume]spaceWarning{}
	for _, v := range suspects {
		used := max(v.dir.Used, measured[v.pool.Pool().Path(v.dirName)])
		fs := v.pool.Filesystem
		if used < fs.Size/10 && used <= max(v.dir.Bytes, fs.Free) {
			continue
		}
		usage := "uses " + approximate(used)
		if !v.dir.Counted {
			usage = "used " + approximate(used) + " at " + at.Format("15:04 MST")
		}
		state := fmt.Sprintf("less than %d%% of its filesystem is free", lowSpacePercent)
		// Beyond its size a volume has no available bytes, so its stats cannot show that writes fail.
		isFull := used > v.dir.Bytes && fs.Free < min(fullBytes, fs.Size/100)
		if isFull {
			state = "its filesystem is full"
		}
		text := fmt.Sprintf("the volume of claim %s (size %s) %s, and %s: delete data or enlarge the disk", v.dir.Claim, quantity(v.dir.Bytes), usage, state)
		warnings[v] = spaceWarning{text: text, isFull: isFull}
	}
	return warnings
}

// fullBytes is the free space below which a filesystem begins to fail writes.
const fullBytes = 4 << 20

// A spaceWarning describes a volume that fills its filesystem.
type spaceWarning struct {
	text   string
	isFull bool
}

func (w spaceWarning) addTo(status *lifecycle.Status) {
	if w.isFull {
		status.Code = health.VolumeFull
		status.Reason = w.text
		return
	}
	status.Code = health.VolumeFillsDisk
	status.Warning = w.text
}

func approximate(bytes int64) string {
	if bytes >= 10<<30 {
		return fmt.Sprint(bytes>>30, "Gi")
	}
	return fmt.Sprint(bytes>>20, "Mi")
}
