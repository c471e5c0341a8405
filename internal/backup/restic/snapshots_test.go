package restic

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// snapshotsScript acts as "restic snapshots". The IDs that begin with "bad" are unreadable. Its parameters are
// the IDs in the repository, and the reaction to an unreadable one.
const snapshotsScript = `shift 3
[ $# -gt 0 ] || set -- %s
for id; do
	case $id in
	bad*) %s ;;
	*) found="$found${found:+,}{\"id\": \"$id\", \"tags\": [\"t\"]}" ;;
	esac
done
echo "[$found]"`

func TestUnreadableSnapshots(t *testing.T) {
	const (
		skips = `echo "Ignoring \"$id\": invalid data" >&2`
		exits = `printf '{"message_type":"exit_error","message":"failed to load snapshot %.4s: invalid data"}\n' $id >&2; exit 1`
		loses = `echo "failed to load snapshot bad1: dial tcp: connection refused" >&2; exit 1`
	)
	for name, test := range map[string]struct {
		ids, reaction        string
		readable, unreadable []string
		err                  error
	}{
		"restic 0.19":             {"a bad1x b bad2x", skips, []string{"a", "b"}, []string{"bad1x", "bad2x"}, nil},
		"restic 0.20":             {"a bad1x b bad2x", exits, []string{"a", "b"}, []string{"bad1x", "bad2x"}, nil},
		"no snapshot is readable": {"bad1x", exits, nil, []string{"bad1x"}, nil},
		"the connection is lost":  {"a bad1x", loses, nil, nil, ErrUnreachable},
	} {
		t.Run(name, func(t *testing.T) {
			client := scripted(t, "exit 1")
			testkit.WriteFile(t, "list", "printf '%s\\n' "+test.ids)
			testkit.WriteFile(t, "snapshots", fmt.Sprintf(snapshotsScript, test.ids, test.reaction))
			snapshots, unreadable, err := client.Snapshots(t.Context(), "t")
			if !errors.Is(err, test.err) {
				t.Fatalf("got error %v, want %v", err, test.err)
			}
			var readable []string
			for _, s := range snapshots {
				readable = append(readable, s.ID)
			}
			if diff := cmp.Diff([][]string{readable, unreadable}, [][]string{test.readable, test.unreadable}); diff != "" {
				t.Errorf("readable and unreadable snapshots: got -, want +:\n%s", diff)
			}
		})
	}
}
