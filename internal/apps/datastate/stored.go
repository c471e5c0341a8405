package datastate

import (
	"k8s.io/apimachinery/pkg/util/sets"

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
	Copies    []poddata.Location `json:"copiedData,omitempty"`
	Emptied   []StoredWarning    `json:"emptiedData,omitempty"`
	// Names has [Contents.Names] for the locations of Stopped. 0.10.0 and earlier releases ignore the key.
	Names map[poddata.Location]Names `json:"stoppedNames,omitempty"`
}

// A StoredWarning is the mark Emptied of one location.
type StoredWarning struct {
	Warning
	Data poddata.Location `json:"data"`
}

// Stored returns the table as sorted lists.
func (t Table) Stored() Stored {
	s := Stored{Stopped: t.Watched(), Missed: t.in(Missed), Visible: t.Visible(), MovedAway: t.in(MovedAway), Awaited: t.Awaited()}
	s.Copies = t.copies()
	s.Names = map[poddata.Location]Names{}
	for l, e := range t {
		if e.Contents.Names != "" {
			s.Names[l] = e.Contents.Names
		}
	}
	for _, l := range t.Emptied() {
		s.Emptied = append(s.Emptied, StoredWarning{Warning: t[l].Emptied, Data: l})
	}
	return s
}

// Table is the inverse of [Table.Stored]. It omits the outdated entries that 0.10.0 left in its lists and ignored: those
// of Missed and Visible that are not in Stopped, and those of MovedAway that are, because they are mounted again.
func (s Stored) Table() Table {
	found, visible := Found{}, sets.New(s.Visible...)
	for _, l := range s.Stopped {
		found[l] = Contents{Visible: visible.Has(l), Names: s.Names[l]}
	}

	var emptied []poddata.Location
	warnings := map[poddata.Location]Warning{}
	for _, w := range s.Emptied {
		emptied = append(emptied, w.Data)
		warnings[w.Data] = w.Warning
	}

	t := Table(nil).Stop(found).after(miss{}, s.Missed).after(moveAway{}, s.MovedAway).Await(s.Awaited).NoteCopies(s.Copies...)
	return t.update(emptied, func(l poddata.Location) event { return warn{warnings[l]} })
}
