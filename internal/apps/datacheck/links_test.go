package datacheck

import (
	"strings"
	"testing"
)

func TestRemedyFollowsNoLinkOfAContainer(t *testing.T) {
	for name, tc := range map[string]struct{ before, after, prepare, link string }{
		"the target":            {"claim:old", "claim:old,subPath: a", "ln -s ../outside old/a", "old/a"},
		"above the target":      {"claim:old", "claim:old,subPath: a/b", "ln -s ../outside old/a", "old/a"},
		"the earlier copy":      {"claim:old", "claim:old,subPath: a", "ln -s ../outside old/a.partial", "old/a.partial"},
		"the source":            {"claim:old,subPath: a", "host:new", "mv old/a/table outside; rmdir old/a; ln -s ../outside old/a", "old/a"},
		"in a host directory":   {"host:old", "host:old/a", "ln -s ../outside old/a", "old/a"},
		"the owner's own links": {"host:old", "host:new/a", "mv old moved; ln -s moved old; ln -s outside new", ""},
	} {
		t.Run(name, func(t *testing.T) {
			n := newDataNode(t, runs("app", "app", "/data="+tc.before))
			n.shell("mkdir outside; " + tc.prepare)
			found := n.check(History{}, runs("app", "app", "/data="+tc.after))
			if len(found.Problems) != 1 {
				t.Fatalf("got %s, want one problem", n.outcome(found))
			}

			hint := found.Problems[0].Hint
			if hasCommands := commandsOf(hint) != nil; hasCommands != (tc.link == "") {
				t.Fatalf("got %q, want commands only without a container's link", hint)
			}
			if tc.link != "" && !strings.Contains(hint, "follow "+n.host+"/"+tc.link+",") {
				t.Errorf("got %q, want it to name %s", hint, tc.link)
			}
		})
	}
}
