package rungroup

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

func TestSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events := make(chan string, 10)
		run := func(ctx context.Context, key string) {
			events <- "+" + key
			<-ctx.Done()
			events <- "-" + key
		}
		expect := func(want string) {
			t.Helper()
			var got []string
			for len(events) > 0 {
				got = append(got, <-events)
			}
			if slices.Sort(got); strings.Join(got, " ") != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}

		var s Set[string]
		for _, step := range []struct{ keys, want string }{{"a b a", "+a +b"}, {"b c b", "+c -a"}, {"", "-b -c"}, {"a", "+a"}} {
			s.Sync(t.Context(), strings.FieldsSeq(step.keys), run)
			synctest.Wait()
			expect(step.want)
		}
		s.Stop()
		expect("-a")
	})
}
