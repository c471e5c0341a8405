package lifetime

import (
	"fmt"
	"strings"
)

// Paths in the host.
const (
	rootDir     = "/var/lib/holdfast"
	manifestDir = rootDir + "/manifests"
	stagingDir  = rootDir + "/staging" // on the manifests' filesystem
	configFile  = "/var/lib/node.yaml"
	filesDir    = "/var/lib/files" // the image archive and the manifests that every node has
	poolDir     = "/var/lib/pool"
	disksDir    = "/var/lib/disks"
	hostDataDir = "/var/lib/data" // the static pod's data, and a hand-made volume
	srvDir      = "/var/lib/srv"
	adoptDir    = srvDir + "/k3s"
	shareDir    = srvDir + "/share"
	nestedDir   = shareDir + "/library/movies" // the mount point of a disk inside a volume
	backupDir   = "/var/lib/backups"
	nightlyDir  = backupDir + "/nightly"
	nightlyFile = nightlyDir + "/node.tar.zst"
	exportFile  = backupDir + "/export.tar"
)

// Directives are the commands that the test carries out itself. All others run in the host's shell.
// The argument of a directive follows its colon.
const (
	cutPower       = "# cut the power, and boot"
	checkLeftovers = "# check that nothing is left"
	followRemedy   = "# follow the remedy in holdfast status"
	writeRecords   = "# write a record to each application"

	// backUp runs a command that must write a backup, and checks that backup. If it has volumes, later
	// commands find its path in $backup.
	backUp = "# back up: "
	// tryBackUp is backUp for a command that may fail or be killed.
	tryBackUp = "# try to back up: "

	// rolledBack says that these applications must now have exactly the records of their last backup.
	rolledBack = "# expect the data of the backup: "
	// maybeRolledBack says that they have either those records or all of them.
	maybeRolledBack = "# expect the old data or that of the backup: "

	rollBackApp    = "# run holdfast rollback for the application of: "
	breakDisk      = "# break the disk: "
	formatDisk     = "# replace the disk: "
	restoreDisk    = "# restore the claims of the disk: "
	replaceMachine = "# move to another machine, which is: "
)

const (
	start = "systemctl start --no-block holdfast"
	down  = "holdfast down"
)

const enable = "systemctl enable --now --no-block holdfast"

func backupFile(i int) string { return fmt.Sprintf("%s/%d.tar.gz", backupDir, i) }

// useBinary selects the binary that the unit and the shell run.
func useBinary(v version) string {
	return "ln -sfn /var/lib/" + string(v) + "/holdfast /var/lib/bin/holdfast"
}

// populate gives the root directory the image and the manifests that every node has.
func populate() []string {
	return []string{
		"mkdir -p " + manifestDir + " " + stagingDir + " " + rootDir + "/images",
		"cp -n " + filesDir + "/app.tar " + rootDir + "/images",
		"cp " + filesDir + "/*.yaml " + manifestDir,
		"sync -f " + rootDir,
	}
}

// prepareDataDisks creates the directories that the operator provides, and mounts the nested disk.
func prepareDataDisks() []string {
	dirs := []string{poolDir + "/volumes", nestedDir}
	for _, a := range apps() {
		if a.dataDisk() == srvDisk {
			dirs = append(dirs, a.dir)
		}
	}
	return []string{"mkdir -p " + strings.Join(dirs, " "), "systemctl restart nested"}
}

// awaitNoPods waits until the pods of an application are gone.
func awaitNoPods(name string) string {
	return until(`[ -z "$(kubectl get pods -n ` + name + ` -o name)" ]`)
}

// until repeats a command until it succeeds. The step's timeout bounds it.
func until(command string) string { return "until " + command + "; do sleep 1; done" }

// writeFile replaces a file atomically and durably.
func writeFile(path, content string) string {
	return fmt.Sprintf("cat >%[1]s~ <<'EOF'\n%[2]sEOF\nsync %[1]s~\nmv %[1]s~ %[1]s\nsync -f %[1]s", path, content)
}

// write records an application's manifest, and returns the commands that write it.
func (m *model) write(name string, s spec) []string {
	return m.changeFiles(name, func() { m.manifests[name] = s })
}

func (m *model) writeConfig() string {
	var statsPeriod string
	if m.smallHost {
		statsPeriod = ", volumeStatsAggPeriod: 10s" // the rate of a claim takes two periods
	}
	config := fmt.Sprintf(`apiVersion: holdfast.dev/v1alpha1
kind: NodeConfiguration
nodeName: box
kubelet: {maxPods: %d%s}
disks:
  storageClassMap:
    %s: {hostDir: %s, dirtyVolumePolicy: Wipe}
  directoryClassMap:
    %s: {hostDir: %s/volumes, reclaimPolicy: Retain}
    %s: {hostDir: %s/adopted, adoptFrom: %s}
snapshots: {interval: 20s}
`, m.maxPods, statsPeriod, classDisk, disksDir, classPool, poolDir, classAdopted, rootDir, adoptDir)
	return writeFile(configFile, config+m.backupSettings()+m.repositorySettings())
}
