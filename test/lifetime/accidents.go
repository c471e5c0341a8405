package lifetime

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
)

func processes(*model) []string { return []string{"agent", "containerd", "shim", "dns", "container"} }

// signal sends a signal to the oldest process of a kind, if there is one.
func signal(name, process string) string {
	pattern := map[string]string{
		"agent":      "-x holdfast",
		"containerd": "-x containerd",
		"shim":       "-f containerd-shi[m]",
		"fetch":      "-x holdfast-git",
		"dns":        "-x holdfast-dns",
		"container":  "-f '^/app serve'",
	}[process]
	return fmt.Sprintf("pkill -%s --oldest %s || true", name, pattern)
}

func kill(m *model, process string) []string {
	m.last.keepsContainers = process != "shim" && process != "container"
	if process == "container" {
		return m.journaled("signal", signal("KILL", process))
	}
	if process != "shim" {
		return []string{signal("KILL", process)}
	}
	// Its containers serve until containerd has cleaned up after it.
	return m.journaled("sandbox", `if shim=$(pgrep --oldest -f containerd-shi[m]); then all=$(echo $shim $(pgrep -P $shim)); kill -KILL $shim; `+until(`! ps -p "$all" >/dev/null`)+"; fi")
}

func stop(_ *model, process string) []string {
	return []string{signal("STOP", process), "sleep 8", signal("CONT", process)}
}

func canFillDisk(m *model) []string {
	if m.diskPercent > 0 || !m.writable() {
		return nil
	}
	return []string{"88", "100"}
}

func fillDisk(m *model, percent string) []string {
	m.diskPercent, _ = strconv.Atoi(percent) // from canFillDisk
	m.mayLackImage = m.registryAway          // unused images are collected
	return []string{
		fillTo(m.diskPercent, rootDir+"/other-data"),
		"sleep 15", // until the node has measured it
	}
}

// fillTo creates a file with which the root directory's disk is that full.
func fillTo(percent int, file string) string {
	return fmt.Sprintf(`set -- $(df -B1 --output=size,avail %s | tail -1); fallocate -l $(($2 - $1 * %d / 100)) %s || true`, rootDir, 100-percent, file)
}

func freeDisk(m *model, _ string) []string {
	m.diskPercent = 0
	return []string{"rm " + rootDir + "/other-data"}
}

func fillStore(m *model, _ string) []string {
	m.storeFull = true
	return []string{"app fill-store " + rootDir}
}

func freeStore(m *model, _ string) []string {
	m.storeFull = false
	return []string{until("kubectl delete --raw '/api/v1/namespaces/default/configmaps?labelSelector=ballast' >/dev/null")}
}

// zeroPages overwrites all pages of a bolt database but the two that describe it.
func zeroPages(file string) string {
	return fmt.Sprintf("dd if=/dev/zero of=%s bs=4096 seek=2 count=$(($(stat -c %%s %[1]s) / 4096 - 2)) conv=notrunc,fsync status=none", file)
}

func damageStore(m *model, _ string) []string {
	m.storeDamaged = true
	// The snapshots of an earlier installation do not count.
	id := `$(grep -o '"id": *"[0-9a-f]*' ` + rootDir + `/instance.json | tail -c 7)`
	return []string{
		until("ls " + rootDir + "/snapshots/snapshot-" + id + "-*.gz"),
		down, zeroPages(rootDir + "/etcd/member/snap/db"), cutPower,
	}
}

// repairStore follows the remedy, and checks the current manifests out again, since a snapshot may be
// of any age.
func repairStore(m *model, _ string) []string {
	m.storeDamaged = false
	m.mayLackImage = m.registryAway
	m.last = effects{losesAPI: true, returnsAnyClaim: true}
	commands := []string{followRemedy, down, "find " + manifestDir + " -name '*.yaml' -delete"}
	for _, name := range slices.Sorted(maps.Keys(m.manifests)) {
		commands = append(commands, m.write(name, m.manifests[name])...)
	}
	return slices.Concat(commands, populate(), []string{start})
}

func damageRuntime(m *model, _ string) []string {
	m.mayLackImage = m.registryAway
	return []string{down, zeroPages(rootDir + "/containerd/root/io.containerd.metadata.v1.bolt/meta.db"), cutPower}
}

// dataDisks offers a step for each data disk.
func dataDisks(ok func(*model) bool) func(*model) []string {
	return func(m *model) []string {
		if !ok(m) {
			return nil
		}
		return []string{poolDisk, srvDisk}
	}
}

func lateDisk(m *model, disk string) []string {
	m.awayDisk = disk
	return []string{"systemctl disable " + disk, cutPower}
}

func mountDisk(m *model, _ string) []string {
	disk := m.awayDisk
	m.awayDisk = ""
	return []string{"systemctl enable --now " + disk, "systemctl restart nested"}
}

// loseDisk lets a data disk die on the day after a backup.
func loseDisk(m *model, disk string) []string {
	m.awayDisk = disk
	m.diskIsDead = true
	onDisk := namesOf(func(a app) bool { return a.dataDisk() == disk })
	return []string{backUp + nightlyCommand, writeRecords, breakDisk + disk, cutPower, rolledBack + onDisk}
}

// replaceDisk installs a new disk after one more nightly backup, and restores the claims of the dead one.
func replaceDisk(m *model, _ string) []string {
	disk := m.awayDisk
	m.awayDisk = ""
	m.diskIsDead = false
	m.backups = nil // their volumes are of the dead disk
	m.last.losesAPI = true
	commands := []string{tryBackUp + nightlyCommand, down, formatDisk + disk, "systemctl restart " + disk}
	commands = append(commands, prepareDataDisks()...)
	if disk == poolDisk {
		commands = append(commands, "holdfast disks takeover "+poolDir+"/volumes")
	}
	return append(commands, restoreDisk+disk, start)
}

func toggleRegistry(m *model, _ string) []string {
	m.registryAway = !m.registryAway
	m.last.keepsContainers = true
	if m.registryAway {
		m.mayLackImage = m.diskPercent > 0
		return []string{"systemctl disable --now registry"}
	}
	m.mayLackImage = false
	return []string{"systemctl enable --now registry"}
}
