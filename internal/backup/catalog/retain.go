package catalog

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
)

// Removable returns the expired snapshots that may be removed, the states first. expired is what restic's
// policy would remove of the node's states and, separately, of each claim. These snapshots are retained in
// spite of that policy:
//
//   - the newest runs, as many as keepLast, whatever their times;
//   - the parts of each run that is retained, so that the node can be restored as of that run;
//   - the last backup of a volume before its data may have been replaced or lost; see [Catalog.Superseded];
//   - one run for each part that is retained, because only a run has the description that a restore needs.
func (c *Catalog) Removable(node string, expired []string, keepLast int) []string {
	remove := sets.New[string]()
	for _, id := range expired {
		remove.Insert(short(id))
	}

	// Retain the newest runs, and the parts of every run that is retained.
	runs := c.Runs(node)
	described := sets.New[string]() // the parts that a retained run describes
	for i, r := range runs {
		if i < keepLast {
			remove.Delete(short(r.ID))
		}
		if remove.Has(short(r.ID)) {
			continue
		}
		for _, p := range r.Parts {
			remove.Delete(p.Snapshot)
			described.Insert(p.Snapshot)
		}
	}

	// Retain the last backup of each volume before its data may have been replaced or lost.
	seen := sets.New[Part]()
	for _, r := range runs {
		for _, p := range r.Parts {
			volume := Part{Name: p.Name, Identity: p.Identity}
			if seen.Has(volume) {
				continue
			}
			seen.Insert(volume)
			for _, earlier := range c.Superseded(r, p) {
				former, _ := earlier.Part(p.Name)
				remove.Delete(former.Snapshot)
			}
		}
	}

	// Retain one run for each retained part that no retained run describes. Such a run does not protect its
	// other parts, or each deleted claim would retain old data of all other claims for ever.
	for _, r := range runs {
		isNeeded := func(p Part) bool {
			isRetained := c.Has(p.Snapshot) && !remove.Has(p.Snapshot)
			return isRetained && !described.Has(p.Snapshot)
		}
		if !slices.ContainsFunc(r.Parts, isNeeded) {
			continue
		}
		remove.Delete(short(r.ID))
		for _, p := range r.Parts {
			described.Insert(p.Snapshot)
		}
	}

	var states, parts []string
	for _, id := range expired {
		if !remove.Has(short(id)) {
			continue
		}
		if slices.Contains(c.snapshots[short(id)].Tags, stateTag) {
			states = append(states, id)
		} else {
			parts = append(parts, id)
		}
	}
	return append(states, parts...)
}

// maxSuperseded is the most runs that [Catalog.Superseded] returns. It bounds the backups that are
// retained of a volume that is routinely replaced or emptied.
const maxSuperseded = 3

// Superseded returns the earlier runs after which the data of a part may have been replaced or lost, the
// newest first. Each of those runs may have the last copy of that data, however many backups follow it.
func (c *Catalog) Superseded(run Run, part Part) (runs []Run) {
	later := part
	for _, r := range c.Runs(run.Node) {
		p, ok := r.Part(part.Name)
		isEarlierBackup := ok && r.Number < run.Number && p.Identity == part.Identity
		if !isEarlierBackup || !c.Has(p.Snapshot) {
			continue
		}
		wasReplacedOrEmptied := p.Origin != later.Origin || c.IsEmpty(later.Snapshot)
		if wasReplacedOrEmptied && !c.IsEmpty(p.Snapshot) {
			runs = append(runs, r)
		}
		later = p
	}
	return runs[:min(len(runs), maxSuperseded)]
}
