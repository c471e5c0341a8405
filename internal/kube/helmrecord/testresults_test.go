package helmrecord

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The parts of the revisions in TestCopyTestResults.
const (
	head      = `"manifest": "kind: Service", "info": {"status": "deployed"}, "config": {"id": 9007199254740993}`
	notRun    = `{"phase": ""}`
	succeeded = `{"started_at": "2026-01-01T00:00:00Z", "completed_at": "2026-01-01T00:00:01.5+02:00", "phase": "Succeeded"}`
)

func hookOf(manifest, events, run string) string {
	return `{"manifest": "` + manifest + `", "events": [` + events + `], "last_run": ` + run + `}`
}

func revisionOf(head string, hooks ...string) string {
	return "{" + head + `, "hooks": [` + strings.Join(hooks, ", ") + "]}"
}

func encoded(t testing.TB, text string) []byte {
	t.Helper()
	data, err := Encode(json.RawMessage(text))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func decoded(t *testing.T, data []byte) (revision map[string]any) {
	t.Helper()
	if err := Decode(data, &revision); err != nil {
		t.Fatal(err)
	}
	return revision
}

func TestCopyTestResults(t *testing.T) {
	migration := func(run string) string { return hookOf("migrate", `"pre-upgrade", "test"`, run) }
	test := func(run string) string { return hookOf("check", `"test"`, run) }
	stored := revisionOf(head, migration(notRun), test(notRun))
	tested := revisionOf(head, migration(notRun), test(succeeded))

	for name, c := range map[string]struct {
		written string
		want    string // "" for an error
	}{
		"no test has run":           {stored, stored},
		"a test has run":            {tested, tested},
		"a filter omits hooks":      {revisionOf(head, test(succeeded)), tested},
		"a filter reorders hooks":   {revisionOf(head, test(succeeded), migration(notRun)), tested},
		"Helm 3 writes empty times": {revisionOf(head, test(`{"started_at": "", "phase": "Running"}`)), revisionOf(head, migration(notRun), test(`{"phase": "Running"}`))},
		"a hook that is no test":    {revisionOf(head, migration(succeeded)), stored},
		"a hook becomes a test":     {revisionOf(head, hookOf("migrate", `"test"`, succeeded)), stored},
		"a further hook":            {revisionOf(head, hookOf("marker", `"pre-delete"`, notRun), test(succeeded)), tested},
		"a further field":           {revisionOf(head+`, "namespace": "kube-system"`, test(succeeded)), tested},
		"a repeated key":            {revisionOf(`"manifest": "kind: Secret", `+head, test(succeeded)), tested},

		"another manifest":     {written: strings.Replace(tested, "Service", "Secret", 1)},
		"another status":       {written: strings.Replace(tested, "deployed", "uninstalling", 1)},
		"text as the phase":    {written: revisionOf(head, test(`{"phase": "run this"}`))},
		"text as a time":       {written: revisionOf(head, test(`{"started_at": "now", "phase": "Running"}`))},
		"an invalid time zone": {written: revisionOf(head, test(`{"started_at": "2026-01-01T00:00:00+24:00", "phase": "Running"}`))},
		"a much larger record": {written: revisionOf(head+`, "padding": "`+strings.Repeat(" ", 1000)+`"`, test(succeeded))},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := CopyTestResults(encoded(t, stored), encoded(t, c.written))
			if (err != nil) != (c.want == "") {
				t.Fatalf("got the error %v", err)
			}
			if err != nil {
				return
			}
			if diff := cmp.Diff(decoded(t, encoded(t, c.want)), decoded(t, got)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

// FuzzCopyTestResults checks that no written revision changes more than the result of a test.
func FuzzCopyTestResults(f *testing.F) {
	migration := hookOf("migrate", `"pre-upgrade"`, notRun)
	stored := encoded(f, revisionOf(head, migration, hookOf("check", `"test"`, notRun)))
	f.Add(revisionOf(head, migration, hookOf("check", `"test"`, succeeded)))
	f.Fuzz(func(t *testing.T, written string) {
		if !json.Valid([]byte(written)) {
			return
		}
		result, err := CopyTestResults(stored, encoded(t, written))
		if err != nil {
			return
		}
		isResult := func(path cmp.Path) bool { return strings.Contains(path.GoString(), `[1].(map[string]any)["last_run"]`) }
		if diff := cmp.Diff(decoded(t, stored), decoded(t, result), cmp.FilterPath(isResult, cmp.Ignore())); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}
