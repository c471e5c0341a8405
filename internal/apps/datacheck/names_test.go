package datacheck

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestTopLevelNames edits the path from old, which has the file "table", after a script.
func TestTopLevelNames(t *testing.T) {
	const lacksTable, leftBehind, silent = `did not have "table"`, "no longer has", ""
	for name, tc := range map[string]struct {
		// before runs before the stop, and script after it.
		before, script, path string
		restores             bool
		want                 string
	}{
		"mv into a directory":          {script: "mkdir new; mv old new", want: lacksTable},
		"mv into a new filesystem":     {script: "mkdir -p new/lost+found; mv old new", want: lacksTable},
		"cp into a directory":          {script: "mkdir new; cp -a old new", want: leftBehind},
		"mv of the files":              {script: "mkdir -p new/old; mv old/* new/old", want: lacksTable},
		"only dotfiles":                {before: "mv old/table old/.table", script: "mkdir new; mv old new", want: `did not have ".table"`},
		"a namesake among other files": {before: "mkdir old/old", script: "mkdir new; mv old new", want: lacksTable},

		"next to other files":         {script: "mkdir new; touch new/.other; mv old new", want: lacksTable},
		"under another name":          {script: "mkdir new; mv old new/db", want: lacksTable},
		"the files in a subdirectory": {script: "mkdir -p new/db; mv old/* new/db", want: lacksTable},
		"only some of the files":      {before: "touch old/log", script: "mkdir new; mv old/log new; rm -r old", want: lacksTable},
		"an unrelated namesake":       {script: "mkdir -p new/old; touch new/old/other; rm -r old", want: lacksTable},
		"back to a good revision":     {script: "mkdir new; mv old new", restores: true, want: lacksTable},
		"to the parent":               {path: ".", script: "true", want: leftBehind},

		"a copy without a file":      {before: "touch old/wal", script: "mkdir new; cp -a old/wal new", want: lacksTable},
		"a copy without its dotfile": {before: "touch old/.key", script: "mkdir new; cp -a old/* new", want: `did not have ".key"`},

		"a copy":                     {script: "cp -a old new", want: silent},
		"a copy into a subdirectory": {path: "old/new", script: "mkdir old/new; cp -a old/table old/new", want: silent},
		"a rename":                   {script: "mv old new", want: silent},
		"into a directory's top":     {script: "mkdir new; touch new/other; mv old/* new; rmdir old", want: silent},
		"the path names the place":   {path: "new/old", script: "mkdir new; mv old new", want: silent},
		"it had only its namesake":   {before: "mkdir old/old; mv old/table old/old", script: "mv old new", want: silent},
		"a name that is not UTF-8":   {before: `touch old/"$(printf 'a\377')"`, script: "mv old new", want: silent},
		"more names than are read":   {before: "cd old; seq 1100 | xargs touch", script: "mv old new", want: silent},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			n.shell(tc.before)
			h := History{Restores: tc.restores, StartedByOwner: true}
			h.Table = stored(t, datastate.Table{}.Stop(StopWithoutAPI().DataOf(t.Context(), n.applied...)))
			n.shell(tc.script)

			found := n.check(h, runs("app", "app", "/data=host:"+cmp.Or(tc.path, "new")))
			left, err := n.checker.Review(t.Context(), found.LeftBehind)
			testkit.Must(t, err)
			got := silent
			if len(found.Problems) > 0 {
				got = found.Problems[0].Message
			} else if len(left) > 0 && !left[0].Quiet {
				got = left[0].Message()
			}
			if !strings.Contains(got, tc.want) || (got == silent) != (tc.want == silent) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// stored returns a table as it is read back from a record.
func stored(t *testing.T, table datastate.Table) datastate.Table {
	t.Helper()
	data, err := json.Marshal(table.Stored())
	testkit.Must(t, err)
	var lists datastate.Stored
	testkit.Must(t, json.Unmarshal(data, &lists))
	return lists.Table()
}
