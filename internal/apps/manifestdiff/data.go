package manifestdiff

import (
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// Note adds to the effect of a change.
func (c *Change) Note(effect string) {
	if c.Effect != "" {
		c.Effect += "; "
	}
	c.Effect += effect
}

// Erases adds an effect that erases data.
func (c *Change) Erases(effect string) {
	c.ErasesData = true
	c.Note(effect)
}

// stopPods records that the pods of a document stop, which erases their emptyDir and ephemeral volumes.
func (c *Change) stopPods(d manifest.Document) {
	c.StopsPods = true
	pod, _ := d.Pod()
	if pod == nil {
		return
	}
	return workload.PersistentClaims(&pod.Spec)
}
