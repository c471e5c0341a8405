package lifetime

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
)

// Commands that the test carries out itself. All others run in the host's shell.
const (
	cutPower       = "# cut the power, and boot"
	checkLeftovers = "# check that nothing is left"
	followRemedy   = "# follow the remedy in holdfast status"
)

const (
	start = "systemctl start --no-block holdfast"
	down  = "holdfast down"
)

// claimMi is the size of a claim before any expansion.
const claimMi = 8

func steps() []step {
	return []step{
		{"install", 0, 0, ifNew("current", "released"), install},
		{"webhook", 0, 0, when(func(m *model) bool { return m.edits == 1 }), addWebhook},
		{"upgrade", 6, routine | repair, when(func(m *model) bool { return m.released && m.broken == "" }), upgrade},

		{"add", 6, routine | repair, each(canAdd), add},
		{"remove", 2, routine, each(canEdit), remove},
		{"edit", 2, routine, each(canEdit), edit},
		{"break", 1, routine, each(canBreak), breakManifest},
		{"fix", 4, routine | repair, when(func(m *model) bool { return m.broken != "" && m.writable() }), fixManifest},
		{"checkout", 2, 0, when((*model).calm), checkout},
		{"scale", 1, routine, each(canScale), scale},
		{"expand", 1, routine, each(canExpand), expand},
		{"isolate", 1, recent, each(canIsolate), isolate},
		{"delete-claim", 5, routine, each(canDeleteClaim), deleteClaim},
		{"delete-namespace", 2, 0, each(canDeleteClaim), deleteNamespace},
		{"undelete", 2, recent, each(hasDirectory), undelete},
		{"export-import", 2, recent, each(hasDirectory), exportImport},

		{"restart", 1, routine, when(func(m *model) bool { return !m.storeDamaged }), restart},
		{"down-up", 1, routine | repair, always, func(*model, string) []string { return []string{down, start} }},
		{"configure", 1, routine, when((*model).calm), configure},
		{"backup", 4, routine, when((*model).calm), takeBackup},
		{"restore", 5, 0, anyBackup, restore},
		{"restore-empty", 2, 0, when((*model).calm), restoreEmpty},
		{"reinstall", 2, 0, when((*model).calm), reinstall},
		{"new-machine", 1, recent, when(canMove), newMachine},

		{"kill", 2, routine, processes, kill},
		{"stop", 1, routine, processes, stop},
		{"reboot", 4, routine, always, func(*model, string) []string { return []string{cutPower} }},
		{"fill-disk", 3, 0, canFillDisk, fillDisk},
		{"free-disk", 3, repair, when(func(m *model) bool { return m.diskPercent > 0 }), freeDisk},
		{"fill-store", 1, 0, when(func(m *model) bool { return m.calm() && m.diskPercent == 0 }), fillStore},
		{"free-store", 4, repair, when(func(m *model) bool { return m.storeFull }), freeStore},
		{"damage-store", 1, 0, when((*model).calm), damageStore},
		{"repair-store", 8, repair, when(func(m *model) bool { return m.storeDamaged }), repairStore},
		{"damage-runtime", 1, 0, when((*model).writable), damageRuntime},
		{"late-disk", 2, 0, when((*model).calm), lateDisk},
		{"mount-disk", 5, repair, when(func(m *model) bool { return m.poolAway }), mountDisk},
		{"flush-firewall", 1, routine, always, func(*model, string) []string { return []string{"nft flush ruleset"} }},
		{"registry", 1, routine, always, toggleRegistry},
	}
}

func always(*model) []string { return []string{""} }

func when(ok func(*model) bool) func(*model) []string {
	return func(m *model) []string {
		if !ok(m) {
			return nil
		}
		return []string{""}
	}
}

func ifNew(args ...string) func(*model) []string {
	return func(m *model) []string {
		if m.edits > 0 {
			return nil
		}
		return args
	}
}

// each offers a step for the applications that ok accepts.
func each(ok func(*model, app) bool) func(*model) []string {
	return func(m *model) (names []string) {
		for _, a := range apps() {
			if ok(m, a) {
				names = append(names, a.name)
			}
		}
		return names
	}
}

func install(m *model, version string) []string {
	m.released = version == "released"
	m.edits++
	return slices.Concat([]string{useBinary(version), m.writeConfig()}, populate(), []string{enable})
}

// addWebhook makes the webhook part of the node for good.
func addWebhook(m *model, _ string) []string {
	m.edits++
	return append([]string{"mv " + filesDir + "/webhook " + filesDir + "/webhook.yaml"}, populate()...)
}

func upgrade(m *model, _ string) []string {
	m.released = false
	m.last.keepsContainers = true
	return []string{useBinary("current"), m.writeConfig(), "systemctl restart holdfast"}
}

func canAdd(m *model, a app) bool {
	return m.writable() && !m.deployed(a) && (a.kind != "HelmChart" || !m.released && !m.noFeature)
}

func add(m *model, name string) []string {
	m.mayLackImage = m.mayLackImage || m.registryAway && name == "web"
	m.dataOutOfReach = m.dataOutOfReach || slices.Contains([]string{classPool, classDisk}, appNamed(name).class)
	m.edits++
	return m.write(name, spec{revision: m.edits, sizeMi: claimMi + m.addedMi[name]})
}

func canEdit(m *model, a app) bool { return m.writable() && m.deployed(a) && m.broken != a.name }

func remove(m *model, name string) []string {
	delete(m.manifests, name)
	return []string{"rm " + manifestFile(name)}
}

func edit(m *model, name string) []string {
	m.edits++
	s := m.manifests[name]
	s.revision = m.edits
	return m.write(name, s)
}

func canBreak(m *model, a app) bool { return canEdit(m, a) && m.broken == "" && !m.excused(a) }

func breakManifest(m *model, name string) []string {
	m.broken = name
	m.last.keepsContainers = true
	return []string{"sed -i 's/^kind: /kind: [/' " + manifestFile(name)}
}

func fixManifest(m *model, _ string) []string {
	name := m.broken
	m.broken = ""
	m.last.keepsContainers = true
	return m.write(name, m.manifests[name])
}

// checkout takes all manifests away for longer than the node waits before it stops their pods.
func checkout(*model, string) []string {
	return []string{"mv " + manifestDir + "/*.yaml " + stagingDir, "sleep 5", "mv " + stagingDir + "/*.yaml " + manifestDir}
}

func canScale(m *model, a app) bool { return canEdit(m, a) && a.kind != "Pod" }

func scale(m *model, name string) []string {
	s := m.manifests[name]
	s.stopped = !s.stopped
	m.mayLackImage = m.mayLackImage || m.registryAway && name == "web"
	return m.write(name, s)
}

func canExpand(m *model, a app) bool {
	return canEdit(m, a) && m.running(a) && a.class == classDirectory && a.kind == "Deployment" && m.diskPercent == 0
}

func expand(m *model, name string) []string {
	s := m.manifests[name]
	m.addedMi[name] += 4
	s.sizeMi = claimMi + m.addedMi[name]
	m.last.keepsContainers = true
	return m.write(name, s)
}

func canIsolate(m *model, a app) bool { return canScale(m, a) && a.kind != "HelmChart" }

func isolate(m *model, name string) []string {
	s := m.manifests[name]
	s.isolated = !s.isolated
	m.last.keepsContainers = true
	return m.write(name, s)
}

func canDeleteClaim(m *model, a app) bool {
	return canEdit(m, a) && m.running(a) && !m.excused(a) && a.class != "" && a.class != classManual
}

// retire removes an application's manifest and waits until its pod has stopped.
func retire(m *model, name string) []string {
	return append(remove(m, name), until(`[ -z "$(kubectl get pods -n `+name+` -o name)" ]`))
}

// abandon retires an application whose claim is about to be deleted. A volume that a new claim has
// recovered has the policy Retain, so the operator gives it its class's policy again.
func abandon(m *model, name string) []string {
	m.claims[name]++
	if appNamed(name).class == classPool {
		return retire(m, name)
	}
	return append(retire(m, name), deleteWithClaim(name))
}

func deleteWithClaim(namespace string) string {
	return "kubectl patch pv " + volumeOf(namespace) + ` -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'`
}

func volumeOf(namespace string) string {
	return "$(kubectl get pvc -n " + namespace + " -o jsonpath='{.items[0].spec.volumeName}')"
}

func deleteClaim(m *model, name string) []string {
	return append(abandon(m, name), "kubectl delete pvc --all -n "+name)
}

func deleteNamespace(m *model, name string) []string {
	return append(abandon(m, name), "kubectl delete namespace "+name)
}

func hasDirectory(m *model, a app) bool {
	return canDeleteClaim(m, a) && a.class == classDirectory && a.kind == "Deployment" && m.diskPercent == 0
}

// undelete deletes a claim by mistake, and takes its data out of the trash.
func undelete(m *model, name string) []string {
	s := m.manifests[name]
	return slices.Concat(retire(m, name), []string{
		deleteWithClaim(name),
		"echo " + volumeOf(name) + " >" + stagingDir + "/volume",
		"kubectl delete pvc data -n " + name,
		until("holdfast disks undelete $(cat " + stagingDir + "/volume)"),
	}, m.write(name, s))
}

// exportImport replaces the data of a claim by its own export.
func exportImport(m *model, name string) []string {
	s := m.manifests[name]
	s.stopped = true
	commands := slices.Concat(
		[]string{"holdfast volume export " + name + "/data >" + stagingDir + "/export"},
		m.write(name, s),
		[]string{
			until(`[ -z "$(kubectl get pods -n ` + name + ` -o name)" ]`),
			"holdfast volume import --overwrite " + name + "/data <" + stagingDir + "/export",
			"rm " + stagingDir + "/export",
		})
	s.stopped = false
	return append(commands, m.write(name, s)...)
}

func restart(m *model, _ string) []string {
	m.last.keepsContainers = true
	return []string{"holdfast restart"}
}

func configure(m *model, _ string) []string {
	m.maxPods--
	return append([]string{m.writeConfig()}, restart(m, "")...)
}

func takeBackup(m *model, _ string) []string {
	m.backups = append(m.backups, m.snapshot())
	m.last.keepsContainers = true
	return []string{"holdfast backup " + backupFile(len(m.backups)-1)}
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

func reinstall(m *model, _ string) []string {
	m.mayLackImage = m.registryAway
	m.last.losesAPI = true
	return []string{"holdfast uninstall --yes", checkLeftovers, "mkdir -p " + stagingDir, enable}
}

// canMove requires that the provisioner has no data outside the root directory, and none without a
// claim that a backup can list.
func canMove(m *model) bool {
	return m.calm() && m.diskPercent == 0 && !m.registryAway && !m.dataOutOfReach
}

// newMachine erases the root directory, and restores a backup with the data of its volumes.
func newMachine(m *model, _ string) []string {
	const file = "/var/lib/backups/volumes.tar.gz"
	m.backups = nil // they would be older than any record that is left
	return slices.Concat([]string{
		"holdfast backup --volumes " + file,
		"holdfast uninstall --yes",
		"find " + rootDir + " -mindepth 1 -delete",
		"holdfast restore --keep-volumes " + file, // the hand-made volume is still there
		"rm " + file,
	}, populate(), []string{enable})
}

func processes(*model) []string { return []string{"agent", "containerd", "shim", "dns", "container"} }

// signal sends a signal to the oldest process of a kind, if there is one.
func signal(name, process string) string {
	pattern := map[string]string{
		"agent":      "-x holdfast",
		"containerd": "-x containerd",
		"shim":       "-f containerd-shi[m]",
		"dns":        "-x holdfast-dns",
		"container":  "-f '^/app serve'",
	}[process]
	return fmt.Sprintf("pkill -%s --oldest %s || true", name, pattern)
}

func kill(m *model, process string) []string {
	m.last.keepsContainers = process != "shim" && process != "container"
	if process != "shim" {
		return []string{signal("KILL", process)}
	}
	// Its containers serve until containerd has cleaned up after it.
	return []string{`if shim=$(pgrep --oldest -f containerd-shi[m]); then all=$(echo $shim $(pgrep -P $shim)); kill -KILL $shim; ` + until(`! ps -p "$all" >/dev/null`) + "; fi"}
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
	const file = rootDir + "/other-data"
	return []string{
		fmt.Sprintf(`set -- $(df -B1 --output=size,avail %s | tail -1); fallocate -l $(($2 - $1 * %d / 100)) %s || true`, rootDir, 100-m.diskPercent, file),
		"sleep 15", // until the node has measured it
	}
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
	var commands []string
	if !m.noFeature {
		commands = []string{until("ls " + rootDir + "/snapshots/*.gz")}
	}
	return append(commands, down, zeroPages(rootDir+"/etcd/member/snap/db"), cutPower)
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

func lateDisk(m *model, _ string) []string {
	m.poolAway = true
	return []string{"systemctl disable pool", cutPower}
}

func mountDisk(m *model, _ string) []string {
	m.poolAway = false
	return []string{"systemctl enable --now pool"}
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
