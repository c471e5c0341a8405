package datacheck

import (
	"os/exec"
	"testing"
)

// A directory with only lost+found counts as empty, and the remedy sets all other names aside.
func TestCopyWritesThroughNoLinkInTheTarget(t *testing.T) {
	for name, prepare := range map[string]string{
		"the name itself":         "echo new >old/lost+found; ln -s ../host new/lost+found",
		"a name in it":            "mkdir old/lost+found new/lost+found; echo new >old/lost+found/a; ln -s ../../host new/lost+found/a",
		"the owner's linked path": "mv new moved; ln -s moved new",
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			script := "mkdir old new; touch old/table; echo kept >host; " + prepare
			for _, command := range copyOnHost(dir+"/old", dir+"/new", filledDir, false) {
				script += "; " + command.String()
			}
			shell := exec.CommandContext(t.Context(), "sh", "-ec", script+"; test -e new/table; cat host")
			shell.Dir = dir
			if got, err := shell.CombinedOutput(); err != nil || string(got) != "kept\n" {
				t.Errorf("got %q and %v, want the host's file unchanged", got, err)
			}
		})
	}
}
