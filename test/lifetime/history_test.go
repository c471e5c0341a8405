//go:build full

package lifetime

import "slices"

// A history is what one application has acknowledged.
type history struct {
	claim   int      // as in model.claims
	records []string // of that claim
	process string   // the last that served
	mayWait bool     // for a remedy, since the API lost track of its claim

	// saved is the number of records that the step's backup or export has.
	saved int
	// undecided is set while the volume may have either all records or only the saved ones.
	undecided bool
	// discarded are the records that a restore or import must have removed.
	discarded []string

	// backedUp are the records that the latest backup of the claim has, and backupFile is its path.
	backedUp   []string
	backupFile string
	// inLastBackup is set if that is the latest backup of the node with volumes.
	inLastBackup bool
}

// forget gives up the records of an application whose data was lost without a backup.
func (h *history) forget() {
	h.records = nil
	h.saved = 0
	h.backedUp = nil
	h.backupFile = ""
}

// rollBack records that the volume has returned to its saved records, or that it may have.
func (h *history) rollBack(certain bool) {
	h.undecided = !certain && h.saved < len(h.records)
	if certain {
		h.discarded = append(h.discarded, h.records[h.saved:]...)
		h.records = slices.Clone(h.records[:h.saved])
	}
}

// decide settles from an application's response whether an interrupted command replaced its data.
func (h *history) decide(r response) {
	if !h.undecided {
		return
	}
	h.undecided = false
	if !slices.Contains(r.Records, h.records[len(h.records)-1]) {
		h.rollBack(true)
	}
}

// certain returns the records that the volume has in any case.
func (h *history) certain() []string {
	if h.undecided {
		return h.records[:h.saved]
	}
	return h.records
}
