package volumestats

import (
	"errors"
	"io/fs"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const (
	fileVersion = 1
	fileLimit   = 16 << 20 // bytes; a volume needs about 300
)

// record is the JSON format of Config.File.
type record struct {
	Version int                                     `json:"version"`
	Pods    map[types.UID]map[string]recordedVolume `json:"pods"`
}

type recordedVolume struct {
	Measured time.Time `json:"measured"`
	// WalkedAt is [podvolumes.Usage.Walked], which precedes Measured if a walk was reused.
	WalkedAt time.Time `json:"walked,omitzero"`
	podvolumes.Usage
}

// load restores the persisted stats. An unusable file is logged and left for the next save to
// replace, since measuring recovers all of its content.
func (a *Analyzer) load() {
	if a.cfg.File == "" {
		return
	}
	data, _, err := regularfile.ReadAll(a.cfg.File, fileLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var r record
	if err == nil {
		r, err = parse(data)
	}
	if err != nil {
		a.cfg.Log.Warn("cannot load volume stats; measuring all volumes again", "file", a.cfg.File, "err", err)
		return
	}

	now := time.Now()
	a.mu.Lock()
	defer a.mu.Unlock()
	for uid, volumes := range r.Pods {
		known := map[string]*volume{}
		for name, v := range volumes {
			if v.Measured.After(now) || now.Sub(v.Measured) > retentionPeriods*a.cfg.Period {
				continue // the clock was set back, or the entry has expired
			}
			halfPeriodAgo := now.Add(-a.cfg.Period / 2)
			due := nextAt(uid, halfPeriodAgo, 0, a.cfg.Period)
			v.Walked = v.WalkedAt
			known[name] = &volume{usage: v.Usage, measured: v.Measured, due: due}
		}
		if len(known) > 0 {
			a.mu.pods[uid] = known
		}
	}
}

func parse(data []byte) (record, error) {
	return statefile.Decode[record]("the file", data, fileVersion)
}

// save persists the stats if they have changed.
func (a *Analyzer) save() {
	if a.cfg.File == "" || !a.changed {
		return
	}
	a.changed = false

	r := record{fileVersion, map[types.UID]map[string]recordedVolume{}}
	a.mu.Lock()
	for uid, volumes := range a.mu.pods {
		recorded := map[string]recordedVolume{}
		for name, v := range volumes {
			if !v.measured.IsZero() {
				recorded[name] = recordedVolume{v.measured.UTC().Round(time.Second), v.usage.Walked.UTC(), v.usage}
			}
		}
		if len(recorded) > 0 {
			r.Pods[uid] = recorded
		}
	}
	a.mu.Unlock()

	if err := statefile.Save(a.cfg.File, r); err != nil {
		a.cfg.Log.Warn("cannot persist volume stats", "file", a.cfg.File, "err", err)
	}
}
