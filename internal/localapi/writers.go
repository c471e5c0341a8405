package localapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apiserver/pkg/endpoints/request"
	genericapiserver "k8s.io/apiserver/pkg/server"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A client writes heavily if it has made heavyWrites in each of the last heavyPeriods. An installation ends
// sooner. Each write syncs the disk, so that rate costs about 200 MiB a day.
const (
	writePeriod  = 10 * time.Minute
	heavyWrites  = 100
	heavyPeriods = 3
)

// A writer is a client in another process, with the resource that it writes.
type writer struct{ user, resource string }

type writerKey struct{}

// writers counts the writes that reach the disk. The zero value is ready, and safe for concurrent use.
type writers struct {
	mu sync.Mutex // guards the fields below
	// counts has the current period, which began at since, and then the earlier ones.
	counts [heavyPeriods + 1]map[writer]int
	since  time.Time
}

func (w *writers) add(who writer, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.advanceLocked(now)
	w.counts[0][who]++
}

func (w *writers) advanceLocked(now time.Time) {
	passed := int(min(now.Sub(w.since)/writePeriod, heavyPeriods+1))
	for range passed {
		copy(w.counts[1:], w.counts[:])
		w.counts[0] = map[writer]int{}
		w.since = w.since.Add(writePeriod)
	}
	if passed > heavyPeriods {
		w.since = now
	}
}

// heavy describes the clients that write heavily.
func (w *writers) heavy(now time.Time) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.advanceLocked(now)

	var found []string
	for who, count := range w.counts[1] {
		if !slices.ContainsFunc(w.counts[1:], func(period map[writer]int) bool { return period[who] < heavyWrites }) {
			found = append(found, fmt.Sprintf("%s writes %s %d times an hour", who.user, who.resource, count*int(time.Hour/writePeriod)))
		}
	}
	slices.Sort(found)
	return found
}

// HeavyWrites returns a warning if a client keeps the store's disk busy, or nil.
func (s *Server) HeavyWrites() *health.Problem {
	heavy := s.writers.heavy(time.Now())
	if len(heavy) == 0 {
		return nil
	}
	return &health.Problem{
		Code: health.StoreWritesHeavy, Severity: health.Warning, Object: health.Node(s.cfg.NodeName),
		Message: strings.Join(heavy, "; ") + ": each write syncs the disk, which wears out flash storage",
		Hint:    "turn off that program's leader election, or make it report less often",
	}
}

// ownRequestKey marks the context of a request from a component of this process.
type ownRequestKey struct{}

// identifyRequesters lets the storage tell whose request it serves.
func (s *Server) identifyRequesters(cfg *genericapiserver.Config) {
	buildChain := cfg.BuildHandlerChainFunc
	cfg.BuildHandlerChainFunc = func(next http.Handler, cfg *genericapiserver.Config) http.Handler {
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			requester, _ := request.UserFrom(r.Context())
			info, _ := request.RequestInfoFrom(r.Context())
			switch {
			case s.isOwnRequest(r):
				r = r.WithContext(context.WithValue(r.Context(), ownRequestKey{}, true))
			case r.Method != http.MethodGet && requester != nil && info != nil:
				r = r.WithContext(context.WithValue(r.Context(), writerKey{}, writer{requester.GetName(), info.Resource}))
			}
			next.ServeHTTP(w, r)
		})
		return buildChain(handler, cfg)
	}
}

// A countingStore reports creations and updates to writers.
type countingStore struct {
	kubernetes.Interface
	writers *writers
}

func (s countingStore) OptimisticPut(ctx context.Context, key string, value []byte, expectedRevision int64, opts kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	if who, ok := ctx.Value(writerKey{}).(writer); ok {
		s.writers.add(who, time.Now())
	}
	return s.Interface.OptimisticPut(ctx, key, value, expectedRevision, opts)
}
