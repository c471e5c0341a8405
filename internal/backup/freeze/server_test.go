package freeze

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An agent has one pod, which uses the claim shop/db.
type agent struct {
	*Server
	running   bool
	frozen    atomic.Bool
	refreshed atomic.Bool
}

func (a *agent) Freeze(context.Context, types.UID) error {
	a.frozen.Store(true)
	return nil
}

func (a *agent) Thaw(types.UID) error {
	a.frozen.Store(false)
	return nil
}

func (a *agent) ThawAll(context.Context) error        { return a.Thaw("") }
func (a *agent) HasProcesses(types.UID) (bool, error) { return a.running, nil }

func newAgent(running bool) *agent {
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db-0", UID: "uid"}}
	pod.Spec.Volumes = []v1.Volume{{VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}}}
	a := &agent{running: running}
	log := slog.New(slog.DiscardHandler)
	a.Server = NewServer(ServerConfig{
		Freezer: freezer.New(freezer.Config{
			Cgroups:     a,
			Pods:        func() []*v1.Pod { return []*v1.Pod{pod} },
			Terminating: func(types.UID) bool { return false },
			Log:         log,
		}),
		Sweep: func() error { return nil },
		Refresh: func(context.Context) error {
			a.refreshed.Store(true)
			return nil
		},
		Log: log,
	})
	return a
}

// request sends a request, and returns the connection and the agent's responses.
func (a *agent) request(t *testing.T, r freezer.Request) (net.Conn, <-chan response) {
	t.Helper()
	conn, served := net.Pipe()
	responses := make(chan response, 2) // the grant and the end
	var running sync.WaitGroup
	running.Go(func() { a.handle(t.Context(), served) })
	running.Go(func() {
		for decoder := json.NewDecoder(conn); ; {
			var r response
			if decoder.Decode(&r) != nil {
				return
			}
			responses <- r
		}
	})
	t.Cleanup(func() {
		conn.Close()
		running.Wait()
	})
	// A pipe has no buffer, so an Encoder's final newline could be left unread, which fails the write.
	text, err := json.Marshal(request{Request: r})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write(text); err != nil {
		t.Fatal(err)
	}
	return conn, responses
}

func TestFreezeEndsWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAgent(true)
		conn, responses := a.request(t, freezer.Request{Claim: "shop/db"})
		if granted := <-responses; len(granted.Pods) != 1 {
			t.Fatalf("got %+v", granted)
		}
		if problems := a.Problems(); len(problems) > 0 {
			t.Errorf("a freeze that has just begun is reported: %v", problems)
		}
		for range 10 {
			time.Sleep(stallTimeout - time.Second)
			if _, err := conn.Write([]byte("\n")); err != nil {
				t.Fatal(err)
			}
		}
		if !a.frozen.Load() || !health.Has(a.Problems(), health.ClaimFrozen) {
			t.Errorf("while the command works: frozen: %t, problems: %v", a.frozen.Load(), a.Problems())
		}

		if end := <-responses; end.Error != errStalled.Error() {
			t.Errorf("got %+v, want %v", end, errStalled)
		}
		if a.frozen.Load() || len(a.Problems()) > 0 {
			t.Errorf("afterwards: frozen: %t, problems: %v", a.frozen.Load(), a.Problems())
		}
	})
}

func TestImportMayWaitForItsInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAgent(false)
		conn, responses := a.request(t, freezer.Request{Claim: "shop/db", Exclusive: true})
		<-responses
		time.Sleep(10 * stallTimeout)
		if len(responses) > 0 || len(a.Problems()) > 0 {
			t.Errorf("got %d responses and the problems %v", len(responses), a.Problems())
		}
		conn.Close()
		synctest.Wait()
		if !a.refreshed.Load() {
			t.Error("the provisioner was not refreshed")
		}
	})
}

func TestHoldCoversPodsThatShareTheData(t *testing.T) {
	for name, r := range map[string]freezer.Request{
		"through another claim": {Claim: "shop/files", MoreClaims: []string{"shop/db"}, Exclusive: true},
		"through a hostPath":    {Claim: "shop/files", Pods: []types.UID{"uid"}, Exclusive: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, responses := newAgent(true).request(t, r)
			if got := <-responses; !got.InUse {
				t.Errorf("%s: got %+v, want the claim in use", name, got)
			}
		})
	}
}
