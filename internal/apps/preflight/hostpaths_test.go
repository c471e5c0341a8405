package preflight

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMissingHostPaths(t *testing.T) {
	host := t.TempDir()
	testkit.WriteFile(t, host+"/present/table", "")
	for source, want := range map[string]bool{
		"present, type: Directory":        false,
		"present/table, type: File":       false,
		"absent":                          false,
		"absent, type: DirectoryOrCreate": false,
		"absent, type: Directory":         true,
		"absent, type: CharDevice":        true,
	} {
		after := parse(t, web("web:1", mount, fmt.Sprintf("volumes: [{name: v, hostPath: {path: %s/%s}}, {name: unused, hostPath: {path: %[1]s/absent, type: Directory}}]", host, source)))
		got := servingNode().check(t, Request{Edit: rollout.Edit{After: after}, Preview: true}).Warnings
		if (len(got) > 0) != want || (want && !strings.Contains(got[0].Summary(), "spec.volumes[0].hostPath.path")) {
			t.Errorf("%s: got %v, want a warning at the path: %t", source, got, want)
		}
	}
}

func TestHoldForAMissingHostPath(t *testing.T) {
	host := t.TempDir()
	testkit.WriteFile(t, host+"/old/table", "")
	db := func(sources ...string) string {
		var mounts, volumes string
		for i, source := range sources {
			mounts += fmt.Sprintf("{name: v%d, mountPath: /v%[1]d},", i)
			volumes += fmt.Sprintf("{name: v%d, hostPath: {path: %s}},", i, strings.Replace(source, "HOST", host, 1))
		}
		return strings.ReplaceAll(web("db:1", "volumeMounts: ["+mounts+"]", "volumes: ["+volumes+"]"), "web", "db")
	}
	const old, films = "HOST/old", "HOST/films, type: Directory"
	other := func(source string) string { return "\n---\n" + strings.ReplaceAll(db(source), "db", "other") }

	for name, tc := range map[string]struct{ before, after, hook, want string }{
		"a typo":                      {before: db(old), after: db(old, films), want: "db: /films does not exist"},
		"the old pod serves":          {before: db(), after: strings.Replace(db(films), "mountPath", "readOnly: true, mountPath", 1)},
		"a socket":                    {before: db(old), after: db(old, "HOST/api.sock"), want: "db: /api.sock does not exist"},
		"a new workload serves it":    {before: db(old), after: db(old, "HOST/api.sock") + other("HOST")},
		"a directory that is new":     {before: db(old), after: db(old, "HOST/new")},
		"a path of the node":          {before: db(old), after: db(old, "/var/lib/kubelet/plugins/absent, type: Directory")},
		"another volume creates it":   {before: db(old), after: db(old, films, "HOST/films/new, type: DirectoryOrCreate")},
		"a new workload may":          {before: db(old), after: db(old, films) + other("HOST")},
		"a new workload needs it too": {before: db(old), after: db(old, films) + other(films), want: "db: /films does not exist"},
		"a hook may":                  {before: db(old), after: db(old, films), hook: "the hook mkdir"},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, tc.before, tc.after)
			r.Hook = tc.hook
			servingNode(r.Before...).wantHold(t, r, tc.want)
		})
	}

	move := edit(t, db(old), db("HOST/new, type: Directory"))
	if got := servingNode(move.Before...).check(t, move).Problems(); len(got) != 1 || !strings.Contains(string(got[0].Hint), "--move-data") {
		t.Errorf("a move: got %v, want only the command that moves the data, which creates the directory", got)
	}
}
