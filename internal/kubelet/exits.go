package kubelet

import (
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/poddir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
)

// newJournal returns nil unless Config.JournalDir is set.
func newJournal(e *env, dirs *poddir.Dirs) *journal.Recorder {
	if e.JournalDir == "" {
		return nil
	}
	return journal.NewRecorder(journal.NewStore(e.JournalDir, dirs.OpenLog), e.logger("journal"))
}

// Exits returns the journal of exits, oldest first. The caller must not modify it.
func (k *Kubelet) Exits() []journal.Exit { return k.pods.journal.Exits() }
