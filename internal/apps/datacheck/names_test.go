package datacheck

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestTopLevelNames edits the path from old, which has the file "table", after a script.
func TestTopLevelNames(t *testing.T) {
	const tooDeep, lacksTable, leftBehind, silent = `one level too deep, in the subdirectory "old"`, `did not have "table"`, "no longer has", ""
	for name, tc := range map[string]struct {
		// before runs before the stop, and script after it.
		before, script, path string
		hasNoStop, restores  bool
		want                 string
	}{
		"mv into a directory":          {script: "mkdir new; mv old new", want: tooDeep},
		"mv into a new filesystem":     {script: "mkdir -p new/lost+found; mv old new", want: tooDeep},
		"cp into a directory":          {script: "mkdir new; cp -a old new", want: tooDeep},
		"mv of the files":              {script: "mkdir -p new/old; mv old/* new/old", want: tooDeep},
		"mv without a stop":            {script: "mkdir new; mv old new", hasNoStop: true, want: tooDeep},
		"only dotfiles":                {before: "mv old/table old/.table", script: "mkdir new; mv old new", want: tooDeep},
		"a namesake among other files": {before: "mkdir old/old", script: "mkdir new; mv old new", want: tooDeep},

		"next to other files":         {script: "mkdir new; touch new/.other; mv old new", want: lacksTable},
		"under another name":          {script: "mkdir new; mv old new/db", want: lacksTable},
		"the files in a subdirectory": {script: "mkdir -p new/db; mv old/* new/db", want: lacksTable},
		"only some of the files":      {before: "touch old/log", script: "mkdir new; mv old/log new; rm -r old", want: lacksTable},
		"an unrelated namesake":       {script: "mkdir -p new/old; touch new/old/other; rm -r old", want: lacksTable},
		"back to a good revision":     {script: "mkdir new; mv old new", restores: true, want: lacksTable},
		"to the parent":               {path: ".", script: "true", want: leftBehind},

		"a rename":                 {script: "mv old new", want: silent},
		"into a directory's top":   {script: "mkdir new; touch new/other; mv old/* new; rmdir old", want: silent},
		"the path names the place": {path: "new/old", script: "mkdir new; mv old new", want: silent},
		"it had only its namesake": {before: "mkdir old/old; mv old/table old/old", script: "mv old new", want: silent},
		"a name that is not UTF-8": {before: `touch old/"$(printf 'a\377')"`, script: "mv old new", want: silent},
		"more names than are read": {before: "cd old; seq 1100 | xargs touch", script: "mv old new", want: silent},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			n.shell(tc.before)
			h := History{Restores: tc.restores}
			if !tc.hasNoStop {
				h.Table = stored(t, datastate.Table{}.Stop(StopWithoutAPI().DataOf(t.Context(), n.applied...)))
			}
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

// The owner moves the directory into another, and tells the program so: in the same edit, or after that was held.
func TestProgramIsPointedAtTheSubdirectory(t *testing.T) {
	moved := runs("app", "app", "/data=host:new")
	for name, edit := range map[string]string{
		"a variable":  strings.Replace(moved, "name: c,", "name: c, env: [{name: PGDATA, value: /data/old}],", 1),
		"an argument": strings.Replace(moved, "name: c,", "name: c, args: [--dir=/data/old/],", 1),
		"a ConfigMap": moved + "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {conf: dir /data/old}}",
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data=host:old"))
			h := History{Table: stored(t, datastate.Table{}.Stop(StopWithoutAPI().DataOf(t.Context(), n.applied...)))}
			n.shell("mkdir new; mv old new")
			held := n.check(h, moved)
			if len(held.Problems) == 0 {
				t.Fatal("the move alone is not held")
			}
			for _, h.Awaited = range [][]poddata.Location{nil, held.Awaited} {
				if found := n.check(h, edit); len(found.Problems) > 0 {
					t.Errorf("awaiting %v: got %s", h.Awaited, found.Problems[0].Message)
				}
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
