package datastate

import (
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// Stored is the form of a [Table] in an application's record. The last release reads these lists if an upgrade fails.
type Stored struct {
	// Stopped has the locations that are Stopped or Missed. Missed is a part of it.
	Stopped []poddata.Location `json:"stoppedData,omitempty"`
	Missed  []poddata.Location `json:"missedData,omitempty"`
	Emptied []StoredWarning    `json:"emptiedData,omitempty"`
	// Entries has [Entry.Entries] for the locations of Stopped.
	Entries map[poddata.Location]int `json:"stoppedEntries,omitempty"`
}

// A StoredWarning is the mark Emptied of one location.
type StoredWarning struct {
	Warning
	Data poddata.Location `json:"data"`
}

// Stored returns the table as sorted lists.
func (t Table) Stored() Stored {
	s := Stored{Stopped: t.Watched(), Missed: t.in(Missed), Entries: map[poddata.Location]int{}}
	for l, e := range t {
		if e.Entries > 0 {
			s.Entries[l] = e.Entries
		}
	}
	for _, l := range t.Emptied() {
		s.Emptied = append(s.Emptied, StoredWarning{Warning: t[l].Emptied, Data: l})
	}
	return s
}

// Table is the inverse of [Table.Stored]. It omits the entries of Missed that are not in Stopped, which 0.10.0 left there.
func (s Stored) Table() Table {
	found := Found{}
	for _, l := range s.Stopped {
		found[l] = s.Entries[l]
	}

	var emptied []poddata.Location
	warnings := map[poddata.Location]Warning{}
	for _, w := range s.Emptied {
		emptied = append(emptied, w.Data)
		warnings[w.Data] = w.Warning
	}

	t := Table(nil).Stop(found).after(miss{}, s.Missed)
	return t.update(emptied, func(l poddata.Location) event { return warn{warnings[l]} })
}
