package gitrepo

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
)

const pollInterval = 5 * time.Minute

func TestKnownCommits(t *testing.T) {
	start := time.Unix(1e9, 0)
	for _, test := range []struct {
		name      string
		reason    manifest.Reason
		selection string
		recheck   bool
		elapsed   time.Duration
		want      []string
	}{
		{"an invalid commit stays known", manifest.ReasonSyntax, "s", false, 24 * time.Hour, []string{"good", "bad"}},
		{"the operator requests a fetch", manifest.ReasonSyntax, "s", true, 0, []string{"good"}},
		{"the settings have changed", manifest.ReasonSyntax, "other", false, 0, nil},
		{"a key is missing", manifest.ReasonDecryption, "s", false, time.Minute, []string{"good", "bad"}},
		{"a key may have been installed", manifest.ReasonDecryption, "s", false, pollInterval, []string{"good"}},
	} {
		s := state{applied: &revision{origin: origin{Commit: "good", Selection: "s"}}}
		s.reject(rejection{commit: "bad", selection: "s", problems: []manifest.Problem{{Reason: test.reason}}}, start)
		s.recordCheck("bad", pollInterval, start)
		if diff := cmp.Diff(s.knownCommits(test.selection, test.recheck, start.Add(test.elapsed)), test.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", test.name, diff)
		}

		// An applied commit with such a problem is read again at the same times.
		s.applied.Problems = s.rejected.problems
		known := s.knownCommits(test.selection, test.recheck, start.Add(test.elapsed))
		if got, want := slices.Contains(known, "good"), slices.Contains(test.want, "bad"); got != want {
			t.Errorf("%s: the applied commit is known: got %t, want %t", test.name, got, want)
		}
	}
}

func TestPollDelay(t *testing.T) {
	for _, test := range []struct {
		failures    int
		least, most time.Duration
	}{
		{0, 270 * time.Second, 330 * time.Second},
		{1, 2500 * time.Millisecond, 5 * time.Second},
		{3, 10 * time.Second, 20 * time.Second},
		{100, 5 * time.Minute, 10 * time.Minute},
	} {
		seen := map[time.Duration]bool{}
		for range 100 {
			delay := state{failures: test.failures}.pollDelay(pollInterval)
			seen[delay] = true
			if delay < test.least || delay > test.most {
				t.Fatalf("after %d failures: got %v, want %v to %v", test.failures, delay, test.least, test.most)
			}
		}
		if len(seen) == 1 {
			t.Errorf("after %d failures: the delay has no jitter", test.failures)
		}
	}
}

func TestStaysUnreachable(t *testing.T) {
	start := time.Unix(1e9, 0)
	s := state{applied: &revision{}}
	for _, step := range []struct {
		at   time.Duration
		err  error
		want bool
	}{
		{0, errors.New("away"), false},
		{14 * time.Minute, errors.New("away"), false},
		{15 * time.Minute, errors.New("away"), true},
		{16 * time.Minute, nil, false},
		{17 * time.Minute, errors.New("away"), false},
	} {
		s.recordPoll(step.err, start.Add(step.at))
		if got := s.staysUnreachable(pollInterval, start.Add(step.at)); got != step.want {
			t.Errorf("at %v: got %t, want %t", step.at, got, step.want)
		}
	}
}

func TestRejectionOfTheAppliedCommit(t *testing.T) {
	s := state{applied: &revision{origin: origin{Commit: "abc"}}}
	s.reject(rejection{commit: "abc", problems: []manifest.Problem{{Message: "the commit is not signed"}}}, time.Now())
	got := s.problems(gitconfig.Settings{URL: "https://git.example.com/fleet.git"}, time.Now())[0].Message
	if want := "commit abc is rejected with the present settings: the commit is not signed"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
