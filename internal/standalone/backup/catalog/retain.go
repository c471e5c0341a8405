package catalog

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"
)

// Removable returns those of the expired snapshots that may be removed, the states first. expired is
// what restic's policy would remove of the node's states and, separately, of each claim. It is overruled
// for these snapshots:
//
//   - the newest runs, as many as last, whatever their times;
//   - the parts of each run that is retained, so that the node can be restored as of that run;
//   - the last backup of a volume before its data may have been replaced or lost; see [Catalog.Superseded];
//   - one run for each part that is retained, because only a run has the description that a restore needs.
func (c *Catalog) Removable(node string, expired []string, last int) []string {
	remove := sets.New[string]()
	for _, id := range expired {
		remove.Insert(short(id))
	}

	runs := c.Runs(node)
	described := sets.New[string]()
	for i, r := range runs {
		if i < last {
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

	// Such a run does not protect its other parts, or each deleted claim would retain old data of all
	// others for ever.
	for _, r := range runs {
		isNeeded := func(p Part) bool { return c.Has(p.Snapshot) && !remove.Has(p.Snapshot) && !described.Has(p.Snapshot) }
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
		switch {
		case !remove.Has(short(id)):
		case slices.Contains(c.snapshots[short(id)].Tags, stateTag):
			states = append(states, id)
		default:
			parts = append(parts, id)
		}
	}
	return append(states, parts...)
}

// maxSuperseded bounds what is retained of a volume that is replaced or emptied as a matter of routine.
const maxSuperseded = 3

// Superseded returns the runs before run after which the data of one of its parts may have been replaced
// or lost, the newest first. Each may have the last copy of that data, whatever the backups that follow it.
func (c *Catalog) Superseded(run Run, part Part) (runs []Run) {
	later := part
	for _, r := range c.Runs(run.Node) {
		p, ok := r.Part(part.Name)
		isEarlierBackup := ok && r.Number < run.Number && p.Identity == part.Identity
		if !isEarlierBackup || !c.Has(p.Snapshot) {
			continue
		}
		isDiscontinued := p.Origin != later.Origin || c.IsEmpty(later.Snapshot)
		if isDiscontinued && !c.IsEmpty(p.Snapshot) {
			runs = append(runs, r)
		}
		later = p
	}
	return runs[:min(len(runs), maxSuperseded)]
}
