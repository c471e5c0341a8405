package writers

import (
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

const formatVersion = 1

// A place says that a pod of a workload has started on some data.
type place struct {
	Workload workload.Key     `json:"workload"`
	Data     poddata.Location `json:"data"`
}

// An adoption is the decision of an upgraded node about the rule for servers. It is zero until that is made.
type adoption struct {
	Adopted bool `json:"adopted,omitempty"`
	// DeclinedFor is a workload that would have waited.
	DeclinedFor string `json:"declinedFor,omitempty"`
}

// record is the content of the state file.
type record struct {
	Version int `json:"version"`
	adoption
	Places []place `json:"places,omitempty"`
}

// state is the record, and its file. A start needs no successful write, so an error of the file is only logged.
// Without the file there is still only one writer, but it may be of another workload.
type state struct {
	path string
	log  *slog.Logger

	mu     sync.Mutex // guards the field below, and the file
	record record
}

func loadState(path string, log *slog.Logger) (*state, error) {
	r, err := statefile.Load[record](path, formatVersion)
	switch {
	case errors.Is(err, statefile.ErrNewer):
		return nil, err
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		log.Warn("cannot read which workloads write which data", "err", err)
	}
	r.Version = formatVersion
	return &state{path: path, log: log, record: r}, nil
}

func (s *state) saveLocked() {
	if err := statefile.Save(s.path, s.record); err != nil {
		s.log.Warn("cannot save which workloads write which data", "err", err)
	}
}

func (s *state) adoption() adoption {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record.adoption
}

func (s *state) setAdoption(result adoption) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record.adoption = result
	s.saveLocked()
}

func (s *state) places() []place {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.record.Places)
}

// unplaced returns the part of data on which a workload has no place.
func (s *state) unplaced(key workload.Key, data []poddata.Location) []poddata.Location {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(data), func(l poddata.Location) bool { return slices.Contains(s.record.Places, place{key, l}) })
}

// update removes places, and then gives a workload its places on some data.
func (s *state) update(removed []place, key workload.Key, data []poddata.Location) {
	s.mu.Lock()
	defer s.mu.Unlock()

	places := slices.DeleteFunc(slices.Clone(s.record.Places), func(p place) bool { return slices.Contains(removed, p) })
	for _, l := range data {
		if p := (place{key, l}); !slices.Contains(places, p) {
			places = append(places, p)
		}
	}
	if !slices.Equal(places, s.record.Places) {
		s.record.Places = places
		s.saveLocked()
	}
}
