package kubelet

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/systemoom"
	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A markedRuntime is a runtime whose inspections also say which exits the node or the OOM killer has caused.
type markedRuntime struct {
	*cri.Runtime
	dirs       *poddir.Dirs
	oomVictims *systemoom.Victims
}

func withMarks(cfg *Config, client *cri.Runtime, oomVictims *systemoom.Victims) markedRuntime {
	return markedRuntime{client, poddir.New(cfg.Dir, cfg.LogDir), oomVictims}
}

// Inspect reads the marks after the runtime's status, because a mark is written before its container exits.
func (r markedRuntime) Inspect(ctx context.Context, uid types.UID) (*observed.Status, error) {
	status, err := r.Runtime.Inspect(ctx, uid)
	if err != nil {
		return nil, err
	}
	if err := r.dirs.ReadMarks(status); err != nil {
		return nil, err
	}
	r.dirs.CorrectOOMKills(status, r.oomVictims.Has)
	return status, nil
}

// newJournal returns a journal that stores exits only if Config.JournalDir is set.
func newJournal(e *env, dirs *poddir.Dirs) *journal.Recorder {
	var store *journal.Store
	if e.JournalDir != "" {
		store = journal.NewStore(e.JournalDir, dirs.OpenLog)
	}
	return journal.NewRecorder(store, e.logger("journal"))
}

// Exits returns the journal of exits, oldest first. The caller must not modify it.
func (k *Kubelet) Exits() []journal.Exit { return k.pods.journal.Exits() }
