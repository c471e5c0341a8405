package manifestdir

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestRevision(t *testing.T) {
	type files = map[string]string
	var s state
	for _, step := range []struct {
		name     string
		dir      files // nil if it is unreadable
		revision files // nil if it is unknown
		want     string
	}{
		{"before the first fetch", files{"a": "a=1"}, nil, "a=1@a"},
		{"an object in both", files{"a": "a=1"}, files{"git:a": "a=2 b=1"}, "a=1@a b=1@git:a !git:a:duplicate"},
		{"it moves to the repository", files{}, files{"git:a": "a=2 b=1"}, "a=2@git:a b=1@git:a"},
		{"the revision is lost", files{"c": "c=1"}, nil, "a=2@git:a* b=1@git:a* c=1@c"},
		{"the directory is unreadable", nil, files{"git:a": "a=3"}, "a=3@git:a c=1@c* !dir"},
		{"both are unavailable", nil, nil, "a=3@git:a* c=1@c* !dir"},
		{"a copy does not take over", files{"c": "c=1 a=4"}, files{"git:a": "a=3"}, "a=3@git:a c=1@c !c:duplicate"},
		{"the repository is forgotten", files{"c": "c=1 a=4"}, files{}, "a=4@c c=1@c"},
	} {
		r := read(t, step.dir)
		if step.dir == nil {
			r.failed = &manifest.Problem{File: "dir"}
		}
		revision := Revision{Unknown: step.revision == nil}
		parsed := read(t, step.revision).files
		for _, name := range slices.Sorted(maps.Keys(parsed)) {
			revision.Documents = append(revision.Documents, parsed[name].documents...)
		}
		r.addRevision(revision)

		s, _ = fold(s, r, time.Now(), 0)
		if got := show(s); got != step.want {
			t.Fatalf("%s: got %q, want %q", step.name, got, step.want)
		}
	}
}

func TestRevisionBesideADirectoryThatWasNeverRead(t *testing.T) {
	documents := read(t, map[string]string{"git:a": "a=1"}).files["git:a"].documents
	for _, test := range []struct {
		name     string
		unused   bool
		revision Revision
		want     string
		known    bool
		waits    bool // the problem says that the commit is not applied
	}{
		{"a new node", true, Revision{Documents: documents}, "a=1@git:a !dir", true, false},
		{"a new node before its first fetch", true, Revision{Unknown: true}, "!dir", false, false},
		{"the record of the directory's documents is lost", false, Revision{Documents: documents}, "!dir", false, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := read(t, nil)
			r.failed = &manifest.Problem{File: "dir"}
			r.unused = test.unused
			r.addRevision(test.revision)

			s, _ := fold(state{}, r, time.Now(), 0)
			if got := show(s); got != test.want || s.set.Known != test.known {
				t.Fatalf("got %q and known %t, want %q and %t", got, s.set.Known, test.want, test.known)
			}
			if message := s.set.Problems[0].Message; strings.Contains(message, "not applied") != test.waits {
				t.Errorf("got the message %q", message)
			}
		})
	}
}
