package shimgroup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A model is containerd with its shims. It fails the test on each race that Groups must prevent.
type model struct {
	t      *testing.T
	groups *Groups

	mu      sync.Mutex
	shims   map[string]*shim // by group
	groupOf map[string]string
}

type shim struct {
	running, starting int
	exited, outdated  bool
}

func newModel(t *testing.T, size int) *model {
	m := &model{t: t, shims: map[string]*shim{}, groupOf: map[string]string{}}
	m.startAgent(size)
	return m
}

// startAgent replaces the Groups, as a restart of the agent does. Sandboxes must not have been stopped.
func (m *model) startAgent(size int) {
	var existing []*runtimeapi.PodSandbox
	for id, group := range m.groupOf {
		existing = append(existing, &runtimeapi.PodSandbox{Id: id, Metadata: metadata(id), Annotations: map[string]string{Annotation: group}})
	}
	m.groups = New(Config{
		Size:     size,
		Applies:  func(handler string) bool { return handler == "" },
		Responds: m.responds,
		Existing: func(context.Context) ([]*runtimeapi.PodSandbox, error) { return existing, nil },
		Outdated: func(id string) bool { return m.shims[m.groupOf[id]].outdated },
	})
}

func metadata(id string) *runtimeapi.PodSandboxMetadata {
	return &runtimeapi.PodSandboxMetadata{Name: id, Uid: id}
}

func (m *model) responds(_ context.Context, ids []string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.shims[m.groupOf[ids[0]]].exited
}

// run starts a sandbox, which takes a while and ends with result. It returns the sandbox's group.
func (m *model) run(ctx context.Context, id string, takes time.Duration, result error) (group string, err error) {
	req := &runtimeapi.RunPodSandboxRequest{Config: &runtimeapi.PodSandboxConfig{Metadata: metadata(id)}}
	reply := &runtimeapi.RunPodSandboxResponse{}
	err = m.groups.Intercept(ctx, "", req, reply, nil, func(_ context.Context, _ string, req, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		group = req.(*runtimeapi.RunPodSandboxRequest).GetConfig().GetAnnotations()[Annotation]
		s := m.connect(id, group)
		time.Sleep(takes)
		m.mu.Lock()
		defer m.mu.Unlock()
		if s.starting--; result == nil {
			s.running++
			reply.PodSandboxId = id
		}
		m.exitIfEmptyLocked(s)
		return result
	})
	return group, err
}

func (m *model) connect(id, group string) *shim {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.shims[group]
	switch {
	case s == nil:
		s = &shim{}
		m.shims[group] = s
	case s.exited:
		m.t.Errorf("%s takes over the socket of a shim that has exited", id)
	case s.running == 0:
		m.t.Errorf("%s starts beside the first sandbox of its group", id)
	}
	s.starting++
	m.groupOf[id] = group
	return s
}

func (m *model) exitIfEmptyLocked(s *shim) {
	if s.running > 0 {
		return
	}
	if s.exited = true; s.starting > 0 {
		m.t.Error("a shim exits while a sandbox starts in it")
	}
}

func (m *model) stop(id string) {
	err := m.groups.Intercept(m.t.Context(), "", &runtimeapi.StopPodSandboxRequest{PodSandboxId: id}, nil, nil,
		func(context.Context, string, any, any, *grpc.ClientConn, ...grpc.CallOption) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			s := m.shims[m.groupOf[id]]
			s.running--
			m.exitIfEmptyLocked(s)
			return nil
		})
	if err != nil {
		m.t.Error(err)
	}
}

// mustRun starts a sandbox at once and returns its group.
func (m *model) mustRun(id string) string {
	m.t.Helper()
	group, err := m.run(m.t.Context(), id, 0, nil)
	if err != nil {
		m.t.Fatal(err)
	}
	return group
}

var errStart = errors.New("the start failed")

// TestModel overlaps starts, failed starts, canceled starts and stops.
func TestModel(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	for range 200 {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(t, 1+random.IntN(5))
			var pods sync.WaitGroup
			for i := range 30 {
				id, begins, takes, lives, timeout := fmt.Sprintf("app%d-%d", i%7, i), upTo(10*time.Second), upTo(time.Second), upTo(time.Second), upTo(3*time.Second)
				var result error
				if random.IntN(10) == 0 {
					result = errStart
				}
				pods.Go(func() {
					time.Sleep(begins)
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					if _, err := m.run(ctx, id, takes, result); err == nil {
						time.Sleep(lives)
						m.stop(id)
					}
				})
			}
			pods.Wait()
			if left := len(m.groups.all); left > 0 {
				t.Errorf("%d groups outlive their sandboxes", left)
			}
		})
	}
}

func TestBurstFillsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 10)
		var pods sync.WaitGroup
		for i := range 25 {
			pods.Go(func() {
				if _, err := m.run(t.Context(), fmt.Sprint(i), time.Second, nil); err != nil {
					t.Error(err)
				}
			})
		}
		pods.Wait()
		var sizes []int
		for _, s := range m.shims {
			sizes = append(sizes, s.running)
		}
		if slices.Sort(sizes); !slices.Equal(sizes, []int{5, 10, 10}) {
			t.Errorf("sizes of the groups: %v", sizes)
		}
	})
}

func TestVacancyIsFilled(t *testing.T) {
	m := newModel(t, 2)
	first := m.mustRun("a")
	m.mustRun("b")
	m.mustRun("c")
	m.stop("a")
	if got := m.mustRun("d"); got != first {
		t.Errorf("got group %s, want the oldest, %s", got, first)
	}
}

// TestRollouts replaces the replicas of several workloads, each new one before or after an old one.
func TestRollouts(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	m := newModel(t, 10)
	var replicas [20][2]string
	for n := range 1000 {
		app, i := n/2, n%2
		if n >= 2*len(replicas) {
			app, i = random.IntN(len(replicas)), random.IntN(2)
		}
		old, surge := replicas[app][i], random.IntN(2) == 0
		if old != "" && !surge {
			m.stop(old)
		}
		replicas[app][i] = fmt.Sprintf("app%d-%d", app, n)
		m.mustRun(replicas[app][i])
		if old != "" && surge {
			m.stop(old)
		}
		if m.groupOf[replicas[app][0]] == m.groupOf[replicas[app][1]] {
			t.Fatalf("the replicas %v share a shim", replicas[app])
		}
		// Four are full; a surge needs a fifth, and the spread up to two more.
		if shims := len(m.groups.all); shims > 7 {
			t.Fatalf("40 pods use %d shims", shims)
		}
	}
}

func TestGroupsOutliveTheAgent(t *testing.T) {
	m := newModel(t, 10)
	first := m.mustRun("web-1")
	m.startAgent(10)
	if m.mustRun("other") != first {
		t.Error("a new agent does not fill the existing shim")
	}
	second := m.mustRun("web-2")
	m.shims[first].outdated = true
	m.startAgent(10)
	if got := m.mustRun("third"); second == first || got != second {
		t.Errorf("the groups are %s, %s and %s; want the last two to be equal", first, second, got)
	}
}

func TestShimIsJoinedAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 10)
		first := m.mustRun("a")
		m.shims[first].exited = true
		m.mustRun("b")
		m.shims[first].exited = false
		time.Sleep(avoidPeriod)
		if m.mustRun("c") != first {
			t.Error("the group is still avoided")
		}
	})
}

func TestDeadShimIsNotJoined(t *testing.T) {
	m := newModel(t, 10)
	first := m.mustRun("a")
	m.shims[first].exited = true
	if m.mustRun("b") == first {
		t.Error("the group was joined")
	}
}

// A pod that cannot start avoids the groups that it has tried, and does not spoil them for others.
func TestFailedStart(t *testing.T) {
	m := newModel(t, 10)
	first := m.mustRun("a")
	for attempt := range 3 {
		if group, err := m.run(t.Context(), "failing", 0, errStart); !errors.Is(err, errStart) || (group == first) != (attempt == 0) {
			t.Errorf("attempt %d: group %s, %v; the first group is %s", attempt, group, err, first)
		}
	}
	if got := m.mustRun("b"); got != first {
		t.Errorf("got group %s, want %s", got, first)
	}
}

// TestHungStartBlocksNoOtherPod has a start hang, as the first of its group and as a later one.
func TestHungStartBlocksNoOtherPod(t *testing.T) {
	hang := func(m *model) {
		go m.run(m.t.Context(), "hung", time.Hour, errStart) //nolint:errcheck // fails as requested
		synctest.Wait()
	}
	synctest.Test(t, func(t *testing.T) {
		m, began := newModel(t, 10), time.Now()
		hang(m)
		if m.mustRun("a"); time.Since(began) != firstTimeout {
			t.Errorf("a start took %v", time.Since(began))
		}
		time.Sleep(time.Hour)
	})
	synctest.Test(t, func(t *testing.T) {
		m, began := newModel(t, 10), time.Now()
		m.mustRun("a")
		hang(m)
		if m.groups.leave(t.Context(), "a"); time.Since(began) != lastTimeout {
			t.Errorf("a stop took %v", time.Since(began))
		}
		time.Sleep(time.Hour)
	})
}

func TestAnnotations(t *testing.T) {
	for handler, grouped := range map[string]bool{"": true, "kata": false} {
		req := &runtimeapi.RunPodSandboxRequest{
			RuntimeHandler: handler,
			Config:         &runtimeapi.PodSandboxConfig{Annotations: map[string]string{Annotation: "mine", "team": "web"}},
		}
		var sent map[string]string
		err := newModel(t, 10).groups.Intercept(t.Context(), "", req, &runtimeapi.RunPodSandboxResponse{}, nil,
			func(_ context.Context, _ string, req, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
				sent = req.(*runtimeapi.RunPodSandboxRequest).GetConfig().GetAnnotations()
				return nil
			})
		if err != nil || sent["team"] != "web" || (sent[Annotation] != "mine") != grouped {
			t.Errorf("handler %q: sent %v, %v", handler, sent, err)
		}
		if req.GetConfig().GetAnnotations()[Annotation] != "mine" {
			t.Errorf("handler %q: the caller's request was modified", handler)
		}
	}
}
