package holdfastcmd

import "testing"

func TestEveryCommandIsInAGroup(t *testing.T) {
	root := newCommand()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, cmd := range root.Commands() {
		if !root.ContainsGroup(cmd.GroupID) {
			t.Errorf("%s is in no group of --help: add it in addCommands", cmd.CommandPath())
		}
	}
}
