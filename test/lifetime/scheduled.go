package lifetime

import (
	"fmt"
	"slices"
)

// Paths of the scheduled backups. Like the backup files, they outlive the machine.
const (
	repositoryDir = backupDir + "/repository"
	passwordFile  = backupDir + "/password"
	// lastRunFile has the flags of a restore that select the backup which the step has taken.
	lastRunFile = backupDir + "/last-run"
)

const backUpNow = "holdfast backup --now"

// acceptUnfinishedRestore is the remedy that status prints after a killed restore of the node or of a claim.
// Until the operator follows it, every scheduled backup fails, or omits that claim.
const acceptUnfinishedRestore = "rm -f " + rootDir + "/.restore-unfinished " + rootDir + "/.restore-claims-unfinished"

// backupSettings returns the section backups. Its runs are so frequent that they meet all other steps.
func (m *model) backupSettings() string {
	if !m.schedulesBackups {
		return ""
	}
	return fmt.Sprintf("backups: {repository: %s, passwordFile: %s, schedule: '@every 30s', retention: {last: 3}}\n", repositoryDir, passwordFile)
}

// scheduleBackups follows the documented set-up, unless that was done before, and takes a backup.
func scheduleBackups(m *model, _ string) []string {
	m.last.keepsContainers = true
	if m.schedulesBackups {
		return []string{backUpNow}
	}
	m.schedulesBackups = true
	return []string{acceptUnfinishedRestore, writeFile(passwordFile, "correct horse\n"), m.writeConfig(), "holdfast restart", backUpNow}
}

func repositoryOutages(m *model) []string {
	if !m.roomy() {
		return nil
	}
	return []string{"running", "reboot"}
}

// repositoryAway takes the repository away until the node reports that its backup is overdue. The node
// must not create another one, and must catch up by itself.
func repositoryAway(m *model, during string) []string {
	const (
		// Like an unmount, this does not happen while restic has the repository open.
		betweenRuns = "flock /run/holdfast/*/backup.lock "
		isOverdue   = "holdfast status | grep -q 'backup is overdue'"
	)
	commands := append(scheduleBackups(m, ""), betweenRuns+"mv "+repositoryDir+" "+repositoryDir+".away")
	if during == "reboot" {
		m.last.keepsContainers = false
		commands = append(commands, cutPower)
	}
	return append(commands,
		until(isOverdue),
		"test ! -e "+repositoryDir,
		"mv "+repositoryDir+".away "+repositoryDir,
		until("! "+isOverdue),
	)
}

// backUpForRestore takes a backup that restoreLastRun selects, although the node takes later ones. The
// nightly file tells the checker which claims a backup has.
func backUpForRestore(m *model) []string {
	const nodeID = `$(sed -n 's/.*"id": "\(.*\)".*/\1/p' ` + rootDir + "/instance.json)"
	commands := append(scheduleBackups(m, ""), "echo --node "+nodeID+" --at $(date -Is) >"+lastRunFile, backUp+nightlyCommand)
	m.last.keepsContainers = false
	return commands
}

const restoreLastRun = "holdfast restore --repository " + repositoryDir + " --password-file " + passwordFile + " $(cat " + lastRunFile + ")"

// restoreScheduledClaim replaces the data of a claim by that of a scheduled backup.
func restoreScheduledClaim(m *model, name string) []string {
	a := appNamed(name)
	return m.replaceData(a, backUpForRestore(m), restoreLastRun+" --overwrite --claim "+a.claim(), rolledBack)
}

// loseMachine is newMachine with nothing but the repository and its password.
func loseMachine(m *model, machine string) []string {
	return slices.Concat(backUpForRestore(m), []string{writeRecords}, m.recover(machine, restoreLastRun))
}
