package writers

import (
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const formatVersion = 1

// A reservation records that a pod of a workload has started on some data.
type reservation struct {
	Workload workload.Key     `json:"workload"`
	Data     poddata.Location `json:"data"`
}

type reservations []reservation

// missing returns the part of data that a workload has not reserved.
func (all reservations) missing(key workload.Key, data []poddata.Location) []poddata.Location {
	return slices.DeleteFunc(slices.Clone(data), all.of(key).Has)
}

// of returns the data that a workload has reserved.
func (all reservations) of(key workload.Key) sets.Set[poddata.Location] {
	data := sets.New[poddata.Location]()
	for _, r := range all {
		if r.Workload == key {
			data.Insert(r.Data)
		}
	}
	return data
}

// record is the content of the state file.
type record struct {
	Version      int          `json:"version"`
	Reservations reservations `json:"places,omitempty"`
}

// A store is the record and its file. A start needs no successful write, so an error of the file is only logged.
// Without the file there is still only one writer, but it may be the copy instead of the original.
type store struct {
	path string
	log  *slog.Logger

	mu     sync.Mutex // guards the field below, and the file
	record record
}

func loadStore(path string, log *slog.Logger) (*store, error) {
	r, err := statefile.Load[record](path, formatVersion)
	switch {
	case errors.Is(err, statefile.ErrNewer):
		return nil, err
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		log.Warn("cannot read which workloads write which data", "err", err)
	}
	r.Version = formatVersion
	return &store{path: path, log: log, record: r}, nil
}

func (s *store) saveLocked() {
	if err := statefile.Save(s.path, s.record); err != nil {
		s.log.Warn("cannot save which workloads write which data", "err", err)
	}
}

// reservations returns a copy of all reservations.
func (s *store) reservations() reservations {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.record.Reservations)
}

// update removes some reservations, and then adds others. It writes the file only if that changes anything.
func (s *store) update(removed, added []reservation) {
	s.mu.Lock()
	defer s.mu.Unlock()

	all := slices.DeleteFunc(slices.Clone(s.record.Reservations), sets.New(removed...).Has)
	present := sets.New(all...)
	for _, r := range added {
		if !present.Has(r) {
			present.Insert(r)
			all = append(all, r)
		}
	}
	if !slices.Equal(all, s.record.Reservations) {
		s.record.Reservations = all
		s.saveLocked()
	}
}
