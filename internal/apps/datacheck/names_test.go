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

// The owner moves the directory into another, and configures the program for that: in the same edit, or after that was held.
func TestProgramIsPointedAtTheSubdirectory(t *testing.T) {
	const held, warned, silent = "held", "warned", "silent"
	for name, tc := range map[string]struct {
		// before and after are fields of the container, and object is added by the edit.
		before, after, object string
		// setUp runs before the stop. script moves the files to a subdirectory of volume, by default to new/old.
		setUp, script, volume string
		want                  string
	}{
		"a variable":             {after: "env: [{name: PGDATA, value: /data/old}],", want: silent},
		"an argument":            {after: "args: [--dir=/data/old/],", want: silent},
		"a relative path":        {after: "workingDir: /data, args: [--dir=./old],", want: silent},
		"a reference":            {after: `env: [{name: BASE, value: /data}, {name: DIR, value: "$(BASE)/old"}],`, want: silent},
		"the working directory":  {after: "workingDir: /data/old,", want: silent},
		"in an earlier edit":     {before: "args: [/data/old],", after: "args: [/data/old],", want: silent},
		"the name a second time": {before: "args: [--user, old],", after: "args: [--user, old, --dir, old],", want: silent},
		"a ConfigMap":            {object: `{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {conf: "dir:\n/data/old"}}`, want: silent},
		"a Secret":               {object: "{apiVersion: v1, kind: Secret, metadata: {name: settings}, data: {DIR: L2RhdGEvb2xk}}", want: silent},
		"under another name":     {script: "mkdir new; mv old new/db", after: "args: [/data/db],", want: silent},

		"not at all":             {want: held},
		"a longer name":          {after: "args: [/data/older, /data/old-backup, /srv/data/old.d],", want: held},
		"a user of that name":    {before: "args: [--user=old],", after: "args: [--user=old],", want: held},
		"only the volume's path": {script: "mkdir -p disk/old; mv old disk/old", volume: "disk/old", want: held},
		"its own subdirectory":   {setUp: "mkdir old/old", before: "args: [/data/old],", after: "args: [/data/old],", want: held},
		"its only subdirectory":  {setUp: "mkdir old/old; mv old/table old/old", before: "args: [/data/old],", after: "args: [/data/old],", want: held},
		"another subdirectory":   {script: "mkdir -p new/db; touch new/db/other; mv old new", after: "args: [/data/db],", want: warned},
		"a file":                 {script: "mkdir new; touch new/db; mv old new", after: "args: [/data/db],", want: warned},
	} {
		t.Run(name, func(t *testing.T) {
			app := func(volume, fields string) string {
				return strings.Replace(runs("app", "app", "/data=host:"+volume), "name: c,", "name: c, "+fields, 1)
			}
			n := newDataNode(t, app("old", tc.before))
			n.shell(tc.setUp)
			h := History{Table: stored(t, datastate.Table{}.Stop(StopWithoutAPI().DataOf(t.Context(), n.applied...)))}
			n.shell(cmp.Or(tc.script, "mkdir new; mv old new"))
			volume := cmp.Or(tc.volume, "new")

			for _, h.Awaited = range [][]poddata.Location{nil, n.check(h, app(volume, "")).Awaited} {
				found := n.check(h, app(volume, tc.after)+tc.object)
				left, err := n.checker.Review(t.Context(), found.LeftBehind)
				testkit.Must(t, err)
				got := silent
				if len(found.Problems) > 0 {
					got = held
				} else if len(left) > 0 && !left[0].Quiet {
					got = warned
				}
				if got != tc.want {
					t.Errorf("awaiting %v: got %s, want %s", h.Awaited, got, tc.want)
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
