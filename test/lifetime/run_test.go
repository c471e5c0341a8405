//go:build full

package lifetime

import (
	"strings"
)

// run runs the commands of one step.
func (c *checker) run(commands []string) *violation {
	for _, command := range commands {
		firstLine, _, _ := strings.Cut(command, "\n")
		c.host.t.Logf("    $ %s", firstLine)
		var v *violation
		if strings.HasPrefix(command, "#") {
			v = c.runDirective(command)
		} else {
			v = c.runShell(command)
		}
		if v != nil {
			return v
		}
	}
	return nil
}

func (c *checker) runShell(command string) *violation {
	script := "backup=" + c.lastBackup + "\n" + command
	killed := strings.HasPrefix(command, killPrefix)
	if killed {
		script = "exec 2>&1\n" + script
	}
	out, err := c.host.shell(script)
	if killed {
		c.host.t.Logf("      %s", tail(out, 3))
	}
	if err == nil {
		return nil
	}
	firstLine, _, _ := strings.Cut(command, "\n")
	if strings.Contains(command, "$backup") {
		return violated(backupRestores, "%s: %v", firstLine, err)
	}
	return violated(stepSucceeds, "%s: %v", firstLine, err)
}

func (c *checker) runDirective(command string) *violation {
	directive, arg, hasArg := strings.Cut(command, ": ")
	if hasArg {
		directive += ": "
	}
	switch directive {
	case cutPower:
		c.host.reboot()
	case checkLeftovers:
		if left, err := c.host.leftovers(); err != nil || left != "" {
			return violated(nothingLeft, "%s%v", left, err)
		}
	case followRemedy:
		s := c.host.status()
		remedy := s.remedy(map[string]bool{})
		if remedy == nil {
			return violated(statusIsTrue, "it has no remedy: %s", s.errors())
		}
		return c.follow(remedy)
	case expectFallback:
		return c.awaitFallback(arg)
	case expectExit:
		return c.expectExit(arg)
	case limitMemory:
		c.host.Memory = smallMemory
		c.host.reboot()
	case expectReport:
		return c.expectReport(arg)
	case checkBystanders:
		return c.checkBystanders()
	case writeRecords:
		return c.writeAfterSaving()
	case backUp, tryBackUp:
		return c.backUp(arg, directive == tryBackUp)
	case rolledBack, maybeRolledBack:
		for name := range strings.FieldsSeq(arg) {
			c.histories[name].rollBack(directive == rolledBack)
		}
	case rollBackApp:
		return c.run([]string{"holdfast rollback " + c.host.status().application(arg).Name})
	case breakDisk:
		c.host.mounted[arg].Break()
		c.loseUnsavedData(func(a app) bool { return a.dataDisk() == arg })
	case formatDisk:
		c.host.format(arg)
	case restoreDisk:
		return c.restoreDisk(arg)
	case replaceMachine:
		c.host.replace(arg)
		c.loseUnsavedData(func(a app) bool { return !survivesMove(a, arg) })
	default:
		c.host.t.Fatalf("unknown directive %q", command)
	}
	return nil
}
