package lifetime

import (
	"slices"
	"strings"
)

// claimMi is the size of a claim before any expansion.
const claimMi = 8

func steps() []step {
	return []step{
		{"install", 0, 0, ifNew(string(current), string(lastRelease)), install},
		{"webhook", 0, 0, when(func(m *model) bool { return m.edits == 1 }), addWebhook},
		{"upgrade", 6, routine | repair, when(func(m *model) bool { return m.released() && (m.broken == "" || m.badEdit != nil) }), upgrade},

		{"add", 6, routine | repair, each(canAdd), add},
		{"remove", 2, routine, each(canEdit), remove},
		{"edit", 2, routine, each(canRollOut), edit},
		{"move", 2, 0, possibleMoves, move},
		{"use-latest", 2, 0, when(canUseLatest), useLatest},
		{"break", 1, routine, each(canBreak), breakManifest},
		{"fix", 4, routine | repair, when(func(m *model) bool { return m.broken != "" && m.writable() }), fixManifest},
		{"bad-edit", 4, routine | change, possibleMistakes, makeMistake},
		{"bad-edit-reboot", 2, change, possibleMistakes, makeMistakeAndReboot},
		{"bad-image", 2, change, possibleBadImages, makeMistake},
		{"roll-back", 4, repair, when(canRollBack), rollBack},
		{"checkout", 2, 0, when((*model).calm), checkout},
		{"scale", 1, routine, each(canScale), scale},
		{"replace-pod", 3, 0, atPoints(each(canReplacePod), "delete force rollout"), replacePod},
		{"expand", 1, routine, each(canExpand), expand},
		{"isolate", 1, 0, each(canIsolate), isolate},
		{"delete-claim", 5, routine, each(canDeleteClaim), deleteClaim},
		{"delete-namespace", 2, 0, each(canDeleteClaim), deleteNamespace},
		{"undelete", 2, 0, each(hasDirectory), undelete},

		{"rename-chart", 2, 0, when(canChangeRelease), renameChart},
		{"swap-chart", 3, 0, when(canChangeChart), swapChart},
		{"delete-release-object", 2, 0, releaseObjects, deleteReleaseObject},
		{"interrupt-hook", 2, 0, interruptions, interruptHook},

		{"restart", 1, routine, when(func(m *model) bool { return !m.storeDamaged }), restart},
		{"down-up", 1, routine | repair, always, func(*model, string) []string { return []string{down, start} }},
		{"configure", 1, routine, when((*model).calm), configure},
		{"bad-config", 2, change, badConfigs, badConfig},
		{"bad-upgrade", 2, routine | change, badUpgrades, badUpgrade},
		{"reinstall", 2, 0, when((*model).calm), reinstall},

		{"backup", 4, routine, when((*model).calm), takeBackup},
		{"restore", 5, 0, anyBackup, restore},
		{"restore-empty", 2, 0, when((*model).calm), restoreEmpty},
		{"nightly", 3, data, when(canRunNightly), nightly},
		{"nightly-state", 1, data, when(canRunNightly), nightlyWithoutVolumes},
		{"restore-volumes", 1, data, when((*model).roomy), restoreVolumes},
		{"restore-claim", 2, data, each(canReplaceData), restoreClaim},
		{"restore-shared", 2, data, each(sharesDirectory), restoreShared},
		{"export-import", 2, data, each(canReplaceData), exportImport},
		{"new-machine", 2, data, machines, newMachine},

		{"scheduled-backup", 2, data, when((*model).roomy), scheduleBackups},
		{"repository-away", 1, data, repositoryOutages, repositoryAway},
		{"restore-scheduled-claim", 1, data, each(canReplaceData), restoreScheduledClaim},
		{"lose-machine", 2, data, machines, loseMachine},

		{"git-push", 1, 0, when((*model).roomy), gitPush},
		{"git-away", 2, 0, atPoints(each(canMoveToGit), "running reboot"), gitAway},
		{"git-kill", 2, 0, atPoints(when((*model).roomy), "fetch agent power"), gitKill},

		{"kill-backup", 1, data, atPoints(when(canRunNightly), backupPoints), killBackup},
		{"kill-export", 1, data, atPoints(each(canReplaceData), exportPoints), killExport},
		{"kill-import", 2, data, atPoints(each(canReplaceData), writerPoints), killImport},
		{"kill-restore-claim", 2, data, atPoints(each(canReplaceData), writerPoints), killRestoreClaim},
		{"kill-restore", 1, data, atPoints(when((*model).roomy), writerPoints), killRestore},

		{"kill", 2, routine, processes, kill},
		{"crash", 2, 0, crashes, crash},
		{"stop", 1, routine, processes, stop},
		{"reboot", 4, routine, always, func(*model, string) []string { return []string{cutPower} }},
		{"fill-disk", 3, 0, canFillDisk, fillDisk},
		{"free-disk", 3, repair, when(func(m *model) bool { return m.diskPercent > 0 }), freeDisk},
		{"fill-store", 1, 0, when(func(m *model) bool { return m.calm() && m.diskPercent == 0 }), fillStore},
		{"free-store", 4, repair, when(func(m *model) bool { return m.storeFull }), freeStore},
		{"damage-store", 1, 0, when((*model).calm), damageStore},
		{"repair-store", 8, repair, when(func(m *model) bool { return m.storeDamaged }), repairStore},
		{"damage-runtime", 1, 0, when((*model).writable), damageRuntime},
		{"late-disk", 2, data, dataDisks((*model).calm), lateDisk},
		{"mount-disk", 5, repair, when(func(m *model) bool { return m.awayDisk != "" && !m.diskIsDead }), mountDisk},
		{"lose-disk", 2, data, dataDisks((*model).roomy), loseDisk},
		{"replace-disk", 8, repair, when(func(m *model) bool { return m.diskIsDead && canRunNightly(m) }), replaceDisk},
		{"flush-firewall", 1, routine, always, func(*model, string) []string { return []string{"nft flush ruleset"} }},
		{"registry", 1, routine, when(func(m *model) bool { return !m.usedLatest }), toggleRegistry},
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

func install(m *model, name string) []string {
	m.binary = version(name)
	m.edits++
	return slices.Concat([]string{useBinary(m.binary), m.writeConfig()}, populate(), []string{enable})
}

// addWebhook makes the webhook part of the node for good.
func addWebhook(m *model, _ string) []string {
	m.edits++
	return append([]string{"mv " + filesDir + "/webhook " + filesDir + "/webhook.yaml"}, populate()...)
}

func upgrade(m *model, _ string) []string {
	m.binary = current
	m.last.keepsContainers = true
	return []string{useBinary(current), "systemctl restart holdfast"}
}

func canAdd(m *model, a app) bool {
	return m.writable() && !m.deployed(a) && !mayStartUnguarded(m, a)
}

// mayStartUnguarded reports whether a first pod of the application would start without its disk. The
// node learns that a hostPath or adopted volume is on a disk only when a pod mounts it.
func mayStartUnguarded(m *model, a app) bool { return m.diskIsAway(a) && a.dir != "" }

// startsPod records that the node may have to pull the image of an application.
func (m *model) startsPod(name string) {
	if m.registryAway && name == "web" {
		m.mayLackImage = true
	}
}

func add(m *model, name string) []string {
	m.startsPod(name)
	m.usedWholeDisk = m.usedWholeDisk || appNamed(name).class == classDisk
	m.edits++
	return m.write(name, spec{layout: oneFile, revision: m.edits, sizeMi: claimMi + m.addedMi[name]})
}

func canEdit(m *model, a app) bool {
	return m.writable() && m.deployed(a) && m.broken != a.name
}

// canRollOut reports whether the node would apply a change that starts a pod. It holds one under pressure.
func canRollOut(m *model, a app) bool {
	return canEdit(m, a) && (m.diskPercent == 0 || a.kind == "Pod")
}

func remove(m *model, name string) []string {
	return m.changeFiles(name, func() { delete(m.manifests, name) })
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
	return []string{"sed -i 's/^kind: /kind: [/' " + m.manifestFile(name)}
}

func fixManifest(m *model, _ string) []string {
	name, bad := m.broken, m.badEdit
	commands := m.changeFiles(name, func() { m.broken, m.badEdit = "", nil })
	if bad != nil && bad.mistake.movesTag() {
		// The files were not at fault, so it takes another rollout to get the corrected image.
		return append([]string{"rm " + tagMovedFile}, edit(m, name)...)
	}
	m.last.keepsContainers = true
	return commands
}

// checkout takes all manifests away for longer than the node waits before it stops their pods.
func checkout(*model, string) []string {
	const aside = stagingDir + "/checkout"
	return []string{"mkdir -p " + aside, "mv " + manifestDir + "/* " + aside, "sleep 5", "mv " + aside + "/* " + manifestDir}
}

func canScale(m *model, a app) bool {
	return canRollOut(m, a) && a.kind != "Pod" && !mayStartUnguarded(m, a)
}

func scale(m *model, name string) []string {
	s := m.manifests[name]
	s.stopped = !s.stopped
	m.startsPod(name)
	return m.write(name, s)
}

func canReplacePod(m *model, a app) bool { return m.roomy() && m.running(a) && a.class != "" }

// replacePod removes an application's pod with kubectl, and waits for its successor.
func replacePod(_ *model, arg string) []string {
	name, how, _ := strings.Cut(arg, ":")
	kubectl := "kubectl -n " + name
	if how == "rollout" {
		workload := "deployment/app"
		if appNamed(name).kind == "StatefulSet" {
			workload = "statefulset/app"
		}
		return []string{kubectl + " rollout restart " + workload, kubectl + " rollout status " + workload}
	}

	deletion := kubectl + " delete pod -l app=app"
	if how == "force" {
		deletion += " --force"
	}
	return []string{deletion, until(kubectl + " wait pod -l app=app --for=condition=Ready")}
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
	isProvisioned := a.class != "" && a.dir == ""
	return isProvisioned && canEdit(m, a) && m.running(a) && !m.excused(a)
}

// retire removes an application's manifest and waits until its pod has stopped.
func retire(m *model, name string) []string {
	return append(remove(m, name), awaitNoPods(name))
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

func restart(m *model, _ string) []string {
	m.last.keepsContainers = true
	return []string{"holdfast restart"}
}

func configure(m *model, _ string) []string {
	m.maxPods--
	return append([]string{m.writeConfig()}, restart(m, "")...)
}

func reinstall(m *model, _ string) []string {
	m.mayLackImage = m.registryAway
	m.last.losesAPI = true
	return []string{"holdfast uninstall --yes", checkLeftovers, "mkdir -p " + stagingDir, enable}
}
