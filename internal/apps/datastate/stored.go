package datastate

import (
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// Stored is the form of a [Table] in an application's record. Earlier releases have written these lists, and read
// them again if an upgrade fails.
type Stored struct {
	// Stopped has the locations that are Stopped or Missed. Missed and Visible are parts of it.
	Stopped   []poddata.Location `json:"stoppedData,omitempty"`
	Missed    []poddata.Location `json:"missedData,omitempty"`
	Visible   []poddata.Location `json:"visibleData,omitempty"`
	MovedAway []poddata.Location `json:"movedAway,omitempty"`
	Awaited   []poddata.Location `json:"awaitedStores,omitempty"`
	Emptied   []StoredWarning    `json:"emptiedData,omitempty"`
}

// A StoredWarning is the mark Emptied of one location.
type StoredWarning struct {
	Warning
	Data poddata.Location `json:"data"`
}

// Stored returns the table as sorted lists.
func (t Table) Stored() Stored {
	s := Stored{Stopped: t.Watched(), Missed: t.in(Missed), Visible: t.Visible(), MovedAway: t.in(MovedAway), Awaited: t.Awaited()}
	for _, l := range t.Emptied() {
		s.Emptied = append(s.Emptied, StoredWarning{Warning: t[l].Emptied, Data: l})
	}
	return s
}

// Table is the inverse of [Table.Stored]. It omits the outdated entries that 0.10.0 left in its lists and ignored: those
// of Missed and Visible that are not in Stopped, and those of MovedAway that are, because they are mounted again.
func (s Stored) Table() Table {
	found := Found{}
	for _, l := range s.Stopped {
		found[l] = Contents{}
	}
	for _, l := range s.Visible {
		if _, isStopped := found[l]; isStopped {
			found[l] = Contents{Visible: true}
		}
	}

	var emptied []poddata.Location
	warnings := map[poddata.Location]Warning{}
	for _, w := range s.Emptied {
		emptied = append(emptied, w.Data)
		warnings[w.Data] = w.Warning
	}

	t := Table(nil).Stop(found).after(miss{}, s.Missed).after(moveAway{}, s.MovedAway).Await(s.Awaited)
	return t.update(emptied, func(l poddata.Location) event { return warn{warnings[l]} })
}
