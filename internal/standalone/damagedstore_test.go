package standalone

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestDamagedStoreDoesNotStopTheNode(t *testing.T) {
	env := testEnvironment(t)
	damage := &etcdstore.DamageError{Dir: env.in.Path("etcd"), Cause: errors.New("bad page")}
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWatch(env)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		runAPI := func(context.Context) error { return fmt.Errorf("start the API: %w", damage) }
		returned := make(chan error, 1)
		go func() { returned <- w.run(ctx, runAPI, nil) }()

		<-w.settled
		synctest.Wait()
		if len(returned) > 0 {
			t.Fatalf("run has returned %v, which would stop the node", <-returned)
		}
		if !w.isDamaged() {
			t.Error("the store does not count as damaged")
		}
		problems := env.status.Problems()
		expectCodes(t, problems, health.StoreDamaged)
		if hint := problems[0].Hint; !strings.Contains(string(hint), "there is no snapshot") || !strings.Contains(string(hint), env.in.Root) {
			t.Errorf("got the hint %q, want the remedy for this root directory without a snapshot", hint)
		}

		cancel()
		testkit.Must(t, <-returned)
	})
}

func TestOtherFailureOfTheAPIStopsTheNode(t *testing.T) {
	env := testEnvironment(t)
	w := newStoreWatch(env)
	failure := errors.New("the port is in use")
	err := w.run(t.Context(), func(context.Context) error { return failure }, nil)
	if !errors.Is(err, failure) {
		t.Errorf("got %v, want %v", err, failure)
	}
	if w.isDamaged() {
		t.Error("the store counts as damaged")
	}
	expectCodes(t, env.status.Problems())
}
