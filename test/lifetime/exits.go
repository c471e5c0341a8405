package lifetime

import (
	"fmt"
	"slices"
)

// expectExit is a directive like those of commands.go. Its argument is a pattern and, after a space, a command.
// The journal must then get an exit whose "POD/ENDER" matches the pattern.
const expectExit = "# expect an exit in the journal: "

// hasJournal reports whether the node can store exits.
func (m *model) hasJournal() bool { return m.roomy() && !m.released() }

// journaled returns a command that kills containers of applications, with the check of the journal if it applies.
func (m *model) journaled(enders, command string) []string {
	if !m.hasJournal() || !slices.ContainsFunc(apps(), func(a app) bool { return m.running(a) && !m.excused(a) }) {
		return []string{command}
	}
	return []string{expectExit + ".*/(" + enders + ") " + command}
}

func crashes(m *model) []string {
	if !m.hasJournal() {
		return nil
	}
	return []string{"itself", "livenessProbe", "kernel", "eviction"}
}

// crash runs a pod that ender ends, and deletes it.
func crash(m *model, ender string) []string {
	m.last.keepsContainers = true
	fields := map[string]string{
		"itself":        "args: [nonsense]",
		"livenessProbe": "args: [sleep, 1h], livenessProbe: {tcpSocket: {port: 1}, periodSeconds: 1}",
		"kernel":        "args: [occupy, /dev/shm/file], resources: {limits: {memory: 16Mi}}",
		"eviction":      "args: [occupy, /file], resources: {limits: {ephemeral-storage: 1Mi}}",
	}[ender]
	pod := fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: victim}, spec: {restartPolicy: Never, containers: [{name: c, image: %q, %s}]}}`, archiveImage, fields)
	return []string{expectExit + "victim/" + ender + " kubectl create -f - <<'EOF'\n---\n" + pod + "\nEOF", "kubectl delete pod victim"}
}
