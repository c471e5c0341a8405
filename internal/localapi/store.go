package localapi

import (
	"errors"
	"io"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
)

// ErrNoStore is returned by Snapshot while the store is closed.
var ErrNoStore = errors.New("the store is not running")

// Snapshot writes a consistent copy of the store's database to w.
func (s *Server) Snapshot(w io.Writer) error {
	store := s.store.Load()
	if store == nil {
		return ErrNoStore
	}
	return store.Snapshot(w)
}

// Shortage returns why the API rejects new objects, or nil if it accepts them.
func (s *Server) Shortage() *health.Problem {
	if store := s.store.Load(); store != nil {
		return store.Shortage()
	}
	return nil
}

// registerMetrics exports the store's sizes under etcd's metric names.
func (s *Server) registerMetrics(r prometheus.Registerer) {
	for name, m := range map[string]struct {
		help string
		read func(*etcdstore.Store) int64
	}{
		"etcd_mvcc_db_total_size_in_bytes":        {"Size of the store's database, in bytes.", (*etcdstore.Store).Size},
		"etcd_mvcc_db_total_size_in_use_in_bytes": {"Size of the part of the store's database that is in use, in bytes.", (*etcdstore.Store).SizeInUse},
		"etcd_server_quota_backend_bytes":         {"Size to which the store's database may grow, in bytes.", (*etcdstore.Store).Quota},
	} {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: m.help}, func() float64 {
			if store := s.store.Load(); store != nil {
				return float64(m.read(store))
			}
			return 0
		}))
	}
}
