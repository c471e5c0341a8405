package lifetime

import (
	"slices"
	"strings"
)

// expectFallback is a directive. Every application must serve, while an error in "holdfast status"
// matches the argument, if there is one.
const expectFallback = "# expect every application, and the error: "

// withReboot ends the argument of a bad change that a power cut interrupts.
const withReboot = "+reboot"

const (
	installedBinary = "/var/lib/bin/holdfast"
	guard           = installedBinary + "-guard"
	// The path is relative to the test's working directory, in which commands run.
	guardSource = "../../internal/standalone/upgrade/holdfast-guard"

	restartUnit = "systemctl restart --no-block holdfast"
)

func badConfigs(m *model) []string {
	if !m.calm() {
		return nil
	}
	var args []string
	for _, kind := range []string{"typo", "missing", "fails"} {
		args = append(args, kind, kind+withReboot)
	}
	return args
}

// badConfig starts the unit with a bad configuration file, and then corrects the file.
func badConfig(m *model, arg string) []string {
	kind, reboots := strings.CutSuffix(arg, withReboot)
	edit := map[string]string{
		"typo":    "echo 'notifcations: {}' >>" + configFile,
		"missing": "rm " + configFile,
		"fails":   "sed -i 's/^kubelet: {/&healthzPort: 6443, /' " + configFile, // the API's port
	}[kind]
	nextStart := restartUnit
	if reboots {
		nextStart = cutPower
	}
	m.last.keepsContainers = !reboots
	return []string{edit, nextStart, expectFallback + "last good settings", m.writeConfig(), "holdfast restart"}
}

func badUpgrades(m *model) []string {
	if !m.calm() {
		return nil
	}
	return []string{"fails", "fails" + withReboot, "later" + withReboot}
}

// badUpgrade installs a binary that passes its check and then fails to start, at once or only after a
// reboot. Until that reboot it is the binary under test, whose files the previous one must then read.
func badUpgrade(m *model, arg string) []string {
	kind, reboots := strings.CutSuffix(arg, withReboot)
	const script = "#!/bin/sh\n" +
		"[ $1 != try-upgrade ] || exit 0\n" +
		"[ -e /run/upgrade-works ] && exec /var/lib/current/holdfast \"$@\"\n"
	commands := []string{
		"cp " + guardSource + " " + guard,
		guard + " retain",
		writeFile(installedBinary, script),
		"chmod +x " + installedBinary,
		guard + " try",
	}
	if kind == "later" {
		commands = append(commands, "touch /run/upgrade-works", restartUnit, guard+" await 120")
	} else {
		commands = append(commands, restartUnit)
	}
	if reboots {
		commands = append(commands, cutPower)
	}
	m.last.keepsContainers = !reboots

	isUndone := "test -L " + installedBinary + " && systemctl is-active holdfast"
	return slices.Concat(commands, []string{until(isUndone), expectFallback + "upgrade was undone", guard + " forget"})
}
