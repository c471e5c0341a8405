package lifetime

import "strings"

// The points at which a data command is killed. "rename-2" is just before its second rename. Pods
// are frozen between some of the requests that a command sends to the agent.
const (
	exportPoints = "send-2 send-3 send-4 send-5 write-1"
	backupPoints = "send-3 send-4 send-5 send-6 write-1 write-5 rename-1 rename-2"
	writerPoints = "write-1 write-2 rename-1 rename-2 rename-3 rename-5 rename-8 rename-13 unlink-1 unlink-3"
)

// atPoints adds each of the points to each argument of a step, as in "notes:rename-2".
func atPoints(args func(*model) []string, points string) func(*model) []string {
	return func(m *model) (combined []string) {
		for _, arg := range args(m) {
			for point := range strings.FieldsSeq(points) {
				combined = append(combined, strings.TrimPrefix(arg+":"+point, ":"))
			}
		}
		return combined
	}
}

// killPrefix starts a command that is killed.
const killPrefix = "app kill-at "

func killedAt(point, command string) string { return killPrefix + point + " " + command }

func killBackup(m *model, point string) []string {
	m.last.keepsContainers = true
	return []string{tryBackUp + killedAt(point, nightlyCommand)}
}

func killExport(m *model, arg string) []string {
	name, point, _ := strings.Cut(arg, ":")
	m.last.keepsContainers = true
	return []string{killedAt(point, exportCommand(appNamed(name)))}
}

func killImport(m *model, arg string) []string {
	name, point, _ := strings.Cut(arg, ":")
	a := appNamed(name)
	return m.replaceData(a, []string{exportCommand(a)}, killedAt(point, importCommand(a)), maybeRolledBack)
}

// startStopped starts the applications that a killed restore has left stopped.
const startStopped = `for app in $(holdfast status | sed -n 's/^\([^ ][^ ]*\)  *Stopped .*/\1/p'); do holdfast start $app; done`

func killRestoreClaim(m *model, arg string) []string {
	name, point, _ := strings.Cut(arg, ":")
	a := appNamed(name)
	commands := m.replaceData(a, []string{backUp + nightlyCommand}, killedAt(point, restoreClaimCommand(a, "$backup")), maybeRolledBack)
	if m.schedulesBackups {
		commands = append(commands, acceptUnfinishedRestore)
	}
	return append(commands, startStopped)
}

// killRestore starts the node after a restore that was killed, without repeating the restore.
func killRestore(m *model, point string) []string {
	m.last.losesAPI = true
	commands := []string{
		backUp + nightlyCommand,
		writeRecords,
		down,
		killedAt(point, restoreAllCommand),
		maybeRolledBack + m.runningDirectoryClaims(),
		start,
	}
	if m.schedulesBackups {
		commands = append(commands, until("kubectl get nodes"), acceptUnfinishedRestore)
	}
	return commands
}
