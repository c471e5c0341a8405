package election

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
	authorizationv1 "k8s.io/api/authorization/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A cluster has one Lease, and fails the test if two candidates work at once.
type cluster struct {
	t       *testing.T
	store   clienttesting.ObjectTracker
	denied  string       // a verb
	cutOff  atomic.Value // the candidate that cannot reach the API server
	working atomic.Value // the candidate that works
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, store: fake.NewSimpleClientset().Tracker()}
	c.working.Store("")
	return c
}

// candidate returns a candidate whose work takes windDown to stop.
func (c *cluster) candidate(name string, windDown time.Duration) *Candidate {
	client := new(fake.Clientset)
	client.AddReactor("*", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
		return c.cutOff.Load() == name, nil, errors.New("connection refused")
	})
	client.AddReactor("create", "selfsubjectaccessreviews", func(a clienttesting.Action) (bool, runtime.Object, error) {
		review := a.(clienttesting.CreateAction).GetObject().(*authorizationv1.SelfSubjectAccessReview)
		review.Status.Allowed = review.Spec.ResourceAttributes.Verb != c.denied
		return true, review, nil
	})
	client.AddReactor("*", "leases", clienttesting.ObjectReaction(c.store))
	return New(Config{
		Client: client, Namespace: "storage", Name: "cleanup", Identity: name, Optional: true,
		Registerer: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
		Work: func(ctx context.Context) error {
			if other := c.working.Swap(name); other != "" {
				c.t.Errorf("%s works beside %s", name, other)
			}
			<-ctx.Done()
			time.Sleep(windDown)
			c.working.Store("")
			return nil
		},
	})
}

func (c *cluster) after(d time.Duration, want string) {
	c.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if got := c.working.Load(); got != want {
		c.t.Fatalf("%q works, want %q", got, want)
	}
}

func TestHandOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const longestRetry = retryPeriod * 5 / 2 // with jitter
		c := newCluster(t)
		stop := testkit.Run(t, c.candidate("a", longestRetry).Run)
		c.after(0, "a")
		testkit.Run(t, c.candidate("b", 0).Run)
		c.after(time.Minute, "a")
		stop()
		c.after(longestRetry, "b") // before the Lease would have expired
	})
}

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.cutOff.Store("a")
		testkit.Run(t, c.candidate("a", 0).Run)
		c.after(time.Minute, "") // an outage must not be mistaken for a missing rule
		testkit.Run(t, c.candidate("b", 0).Run)
		c.after(0, "b")
		c.cutOff.Store("b")
		c.after(4*leaseDuration, "a")
		c.cutOff.Store("a")
		c.after(4*leaseDuration, "b")
	})
}

func TestMissingRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		c.denied = "update"
		strict := c.candidate("a", 0)
		strict.cfg.Optional = false
		if err := strict.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "leases.coordination.k8s.io in namespace storage") {
			t.Errorf("Run = %v, want the missing rule", err)
		}
		testkit.Run(t, c.candidate("b", 0).Run)
		c.after(0, "b")
	})
}
