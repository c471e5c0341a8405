package nodestatus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// heartbeats returns the times that a reader of the Lease and of the Node would see.
func (f *fakeAPI) heartbeats() (lease, node time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lease.Spec.RenewTime.Time, f.node.Status.Conditions[0].LastHeartbeatTime.Time
}

func TestHeartbeatsNeedReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.cfg.LeaseReaders = notify.NewReaders(time.Second)
		r.cfg.NodeReaders = notify.NewReaders(time.Second)
		r.start(t)
		expectAges := func(when string, leaseOK, nodeOK func(age time.Duration) bool) {
			t.Helper()
			lease, node := r.api.heartbeats()
			if age := time.Since(lease); !leaseOK(age) {
				t.Errorf("%s: the Lease was renewed %v ago", when, age)
			}
			if age := time.Since(node); !nodeOK(age) {
				t.Errorf("%s: the Node's heartbeat was %v ago", when, age)
			}
		}
		within := func(limit time.Duration) func(time.Duration) bool {
			return func(age time.Duration) bool { return age <= limit }
		}
		skipped := func(age time.Duration) bool { return age > 50*time.Minute }

		after(time.Hour)
		expectAges("without readers", skipped, skipped)

		r.cfg.LeaseReaders.Read(t.Context())
		expectAges("for a reader of the Lease", within(0), skipped)
		r.cfg.NodeReaders.Read(t.Context())
		expectAges("for a reader of the Node", within(0), within(time.Second))

		defer r.cfg.LeaseReaders.Watch(t.Context())()
		defer r.cfg.NodeReaders.Watch(t.Context())()
		after(time.Hour)
		expectAges("for watchers", within(10*time.Second), within(6*time.Minute))
	})
}

func TestReaderGetsLeaseThatWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.cfg.LeaseReaders = notify.NewReaders(time.Second)
		r.start(t)
		after(time.Minute)
		r.api.mu.Lock()
		r.api.lease = nil
		r.api.mu.Unlock()

		r.cfg.LeaseReaders.Read(t.Context())
		if lease, _ := r.api.heartbeats(); !lease.Equal(time.Now()) {
			t.Errorf("the Lease was renewed at %v, want now", lease)
		}
	})
}
