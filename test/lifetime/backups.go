package lifetime

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// nightlyCommand is the documented backup, which always goes to the same file.
const nightlyCommand = "holdfast backup --volumes " + nightlyFile

func takeBackup(m *model, _ string) []string {
	m.backups = append(m.backups, m.snapshot())
	m.last.keepsContainers = true
	return []string{backUp + "holdfast backup " + backupFile(len(m.backups)-1)}
}

func anyBackup(m *model) (indexes []string) {
	for i := range m.backups {
		if m.calm() {
			indexes = append(indexes, strconv.Itoa(i))
		}
	}
	return indexes
}

func restore(m *model, index string) []string {
	i, _ := strconv.Atoi(index) // from anyBackup
	m.manifests = maps.Clone(m.backups[i].manifests)
	m.mayLackImage = m.registryAway
	m.last = effects{losesAPI: true, returnedClaims: m.backups[i].claims}
	return []string{down, "holdfast restore " + backupFile(i), start}
}

func restoreEmpty(m *model, _ string) []string {
	m.last.losesAPI = true
	return []string{down, "holdfast restore --empty", start}
}

// canRunNightly allows a missing data disk, because a timer does not know about that.
func canRunNightly(m *model) bool { return m.writable() && m.broken == "" && m.diskPercent == 0 }

func nightly(m *model, _ string) []string {
	m.last.keepsContainers = true
	if m.awayDisk != "" {
		return []string{tryBackUp + nightlyCommand}
	}
	return []string{backUp + nightlyCommand}
}

// nightlyWithoutVolumes forgets the flag --volumes.
func nightlyWithoutVolumes(m *model, _ string) []string {
	m.last.keepsContainers = true
	return []string{backUp + "holdfast backup " + nightlyFile}
}

// namesOf returns the names of the applications that ok accepts, as the argument of a directive.
func namesOf(ok func(app) bool) string {
	var names []string
	for _, a := range apps() {
		if ok(a) {
			names = append(names, a.name)
		}
	}
	return strings.Join(names, " ")
}

// hasDirectoryClaim reports whether the application has a claim that a stopped node can restore.
func hasDirectoryClaim(a app) bool { return a.class != "" && a.class != classDisk }

const restoreAllCommand = "holdfast restore --overwrite $backup"

// restoreVolumes returns the node and the data of its claims to a backup.
func restoreVolumes(m *model, _ string) []string {
	m.last.losesAPI = true
	return []string{backUp + nightlyCommand, writeRecords, down, restoreAllCommand, rolledBack + m.runningDirectoryClaims(), start}
}

// runningDirectoryClaims also has the static pod, whose hostPath volume is in every backup.
func (m *model) runningDirectoryClaims() string {
	return namesOf(func(a app) bool { return m.running(a) && (hasDirectoryClaim(a) || a.kind == "Pod") })
}

func canReplaceData(m *model, a app) bool { return m.roomy() && m.running(a) && a.class != "" }

// whileStopped scales applications to zero, runs commands, and scales the applications up again.
func (m *model) whileStopped(stopped []app, commands ...string) []string {
	var before, after []string
	for _, a := range stopped {
		s := m.manifests[a.name]
		s.stopped = true
		before = append(before, m.write(a.name, s)...)
		before = append(before, awaitNoPods(a.name))
		s.stopped = false
		after = append(after, m.write(a.name, s)...)
	}
	return slices.Concat(before, commands, after)
}

// users returns a and the running applications that use its directory through their own claims.
func (m *model) users(a app) []app {
	users := []app{a}
	for _, other := range apps() {
		if m.running(other) && a.overlaps(other) {
			users = append(users, other)
		}
	}
	return users
}

// replaceData saves the data of a claim, writes more records, and replaces the data by what was
// saved. expect is rolledBack or maybeRolledBack.
func (m *model) replaceData(a app, save []string, replace, expect string) []string {
	// The directory of another claim inside the volume must be left unchanged.
	affected := namesOf(func(other app) bool {
		sameDirectory := a.overlaps(other) && a.dir == other.dir
		return other == a || (sameDirectory && m.running(other))
	})
	return slices.Concat(save, []string{writeRecords}, m.whileStopped(m.users(a), replace, expect+affected))
}

func restoreClaimCommand(a app, file string) string {
	return "holdfast restore --overwrite --claim " + a.claim() + " " + file
}

func restoreClaim(m *model, name string) []string {
	a := appNamed(name)
	return m.replaceData(a, []string{backUp + nightlyCommand}, restoreClaimCommand(a, "$backup"), rolledBack)
}

func sharesDirectory(m *model, a app) bool { return canReplaceData(m, a) && len(m.users(a)) > 1 }

// restoreShared restores a claim while the pods of other claims use its directory. Whether or not
// the restore is rejected, those pods must lose no record.
func restoreShared(m *model, name string) []string {
	a := appNamed(name)
	attempt := m.whileStopped([]app{a}, restoreClaimCommand(a, "$backup")+" || true", maybeRolledBack+name)
	return append([]string{backUp + nightlyCommand, writeRecords}, attempt...)
}

func exportCommand(a app) string { return "holdfast volume export " + a.claim() + " >" + exportFile }

func importCommand(a app) string {
	return "holdfast volume import --overwrite " + a.claim() + " <" + exportFile
}

// exportImport replaces the data of a claim by an earlier export.
func exportImport(m *model, name string) []string {
	a := appNamed(name)
	return m.replaceData(a, []string{exportCommand(a)}, importCommand(a), rolledBack)
}

// The machines that a node can move to.
const (
	blankMachine    = "blank"
	machineWithData = "with-data-disks" // only the system disk is new
)

// survivesMove reports whether the disk with the application's data moves to the new machine.
func survivesMove(a app, machine string) bool {
	hasOwnDisk := a.dataDisk() != "" || a.class == classDisk
	return machine == machineWithData && hasOwnDisk
}

// machines omits the blank machine once a whole disk is in use, because the operator has to bind
// such a claim to a new disk by hand.
func machines(m *model) []string {
	switch {
	case !m.roomy() || m.registryAway:
		return nil
	case m.usedWholeDisk:
		return []string{machineWithData}
	default:
		return []string{blankMachine, machineWithData}
	}
}

// newMachine follows the documented disaster recovery. The package starts a node of its own first,
// before the data disks are mounted.
func newMachine(m *model, machine string) []string {
	return append([]string{backUp + nightlyCommand, writeRecords}, m.recover(machine, "holdfast restore $backup")...)
}

// recover replaces the machine, and runs a command that restores the node.
func (m *model) recover(machine, restore string) []string {
	m.backups = nil // they would be older than any record that is left
	m.last.losesAPI = true
	lost := namesOf(func(a app) bool { return a.hasData() && !survivesMove(a, machine) })
	if machine == machineWithData {
		restore += " --keep-volumes"
	}
	return slices.Concat(
		[]string{
			replaceMachine + machine,
			"holdfast up --detach",
			down,
			"systemctl enable --now " + poolDisk + " " + srvDisk + " nested",
			restore,
			rolledBack + lost,
		},
		prepareDataDisks(),
		populate(),
		[]string{enable},
	)
}
