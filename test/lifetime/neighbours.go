package lifetime

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A neighbour is an application, in the namespace of that name, that takes more than a small host has.
const (
	neighbourFile = manifestDir + "/neighbour.yaml"
	neighbourDir  = filesDir + "/neighbour" // its files on the host, which the registry serves too

	smallMemory  = 512 << 20
	smallMaxPods = 8
)

// These directives are like those of commands.go.
const (
	limitMemory = "# cut the power, and boot with little memory"
	// expectReport waits until an error or a warning of "holdfast status" matches its argument.
	expectReport    = "# expect a problem that matches: "
	checkBystanders = "# check that only the neighbour has lost pods"
)

// neighbourSteps are not among [steps], because they need a small host and leave no room for random applications.
func neighbourSteps() []step {
	return []step{
		{"small-host", 0, 0, when((*model).roomy), shrinkHost},
		{"neighbour", 0, 0, possibleNeighbours, addNeighbour},
		{"remove-neighbour", 0, 0, when(func(m *model) bool { return m.hasNeighbour }), removeNeighbour},
	}
}

// neighbourPlan changes two applications beside each neighbour: one rolls, and one recreates its pod.
func neighbourPlan() plan {
	p := plan{"install:current", "small-host", "add:web", "add:notes"}
	for _, kind := range slices.Sorted(maps.Keys(neighbours())) {
		p = append(p, call("neighbour:"+kind), "edit:web", "edit:notes", "remove-neighbour")
	}
	return p
}

func neighbours() map[string]func(*model) []string {
	return map[string]func(*model) []string{
		"claim":    growingClaim,
		"runaway":  runawayWriter,
		"leak":     memoryLeak,
		"flood":    logFlood,
		"replicas": tooManyReplicas,
		"cron":     hungRuns,
		"shares":   hungShares,
		"library":  sharedLibrary,
		"chart":    largeChart,
		"commit":   largeCommit,
	}
}

func shrinkHost(m *model, _ string) []string {
	m.smallHost = true
	m.maxPods = smallMaxPods
	return []string{m.writeConfig(), limitMemory, until("kubectl get node box -o jsonpath={.status.capacity.memory} | grep -x " + fmt.Sprint(smallMemory>>20, "Mi"))}
}

func possibleNeighbours(m *model) []string {
	if !m.smallHost || !m.roomy() {
		return nil
	}
	return slices.Sorted(maps.Keys(neighbours()))
}

func addNeighbour(m *model, kind string) []string {
	m.hasNeighbour = true
	m.last.keepsContainers = true
	return append([]string{"mkdir " + neighbourDir, "kubectl create namespace neighbour"}, neighbours()[kind](m)...)
}

func removeNeighbour(m *model, _ string) []string {
	m.hasNeighbour = false
	m.last.keepsContainers = true
	return []string{
		checkBystanders,
		"if systemctl is-active file-server; then systemctl stop file-server; umount -l " + neighbourDir + "; fi",
		"rm -f " + neighbourFile + " " + rootDir + "/other-data " + recordings + "/old",
		until(`[ -z "$(kubectl get deployments,cronjobs -n neighbour -o name)" ]`),
		until("! kubectl get secrets -n neighbour -l status=deployed -o name | grep ."),
		"kubectl delete namespace neighbour",
		"rm -r " + neighbourDir,
	}
}

// neighbourPod returns the fields of a pod that runs package app, with its volumes at /v0, /v1 and so on.
func neighbourPod(args string, sources ...string) string {
	var volumes, mounts []byte
	for i, source := range sources {
		volumes = fmt.Appendf(volumes, "{name: v%d, %s},", i, source)
		mounts = fmt.Appendf(mounts, "{name: v%d, mountPath: /v%[1]d},", i)
	}
	return fmt.Sprintf("terminationGracePeriodSeconds: 1, volumes: [%s], containers: [{name: c, image: %q, args: [%s], volumeMounts: [%s]}]", volumes, archiveImage, args, mounts)
}

func neighbourObject(apiVersion, kind, name, spec string) string {
	return object(apiVersion, kind, "{name: "+name+", namespace: neighbour}", "spec: {"+spec+"}")
}

func neighbourDeployment(name string, replicas int, pod string) string {
	return neighbourObject("apps/v1", "Deployment", name, fmt.Sprintf(
		"replicas: %d, selector: {matchLabels: {app: %s}}, template: {metadata: {labels: {app: %[2]s}}, spec: {%s}}", replicas, name, pod))
}

func awaitNeighbour(name string) string {
	return until("kubectl rollout status -n neighbour deployment/" + name)
}

// recordings matches the directory of the claim of growingClaim.
const recordings = rootDir + "/volumes/*_videos/data"

func growingClaim(*model) []string {
	claim := neighbourObject("v1", "PersistentVolumeClaim", "videos", "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}")
	return []string{
		writeFile(neighbourFile, claim+neighbourDeployment("recorder", 1, neighbourPod("grow, /v0/new, '200'", "persistentVolumeClaim: {claimName: videos}"))),
		awaitNeighbour("recorder"),
		fillTo(85, "$(echo "+recordings+")/old"),
		expectReport + "claim neighbour/videos contains .* fills the disk in",
	}
}

func runawayWriter(*model) []string {
	return []string{
		fillTo(92, rootDir+"/other-data"),
		writeFile(neighbourFile, neighbourDeployment("runaway", 1, neighbourPod("grow, /v0/file, '2000'", "emptyDir: {}"))),
		expectReport + "runaway.*low on resource: ephemeral-storage",
		expectReport + "runaway.*waits until",
	}
}

func memoryLeak(*model) []string {
	return []string{
		writeFile(neighbourFile, neighbourDeployment("leak", 1, neighbourPod("leak"))),
		expectReport + "leak.*low on resource: memory",
		expectReport + "leak.*waits until",
	}
}

func logFlood(*model) []string {
	return []string{writeFile(neighbourFile, neighbourDeployment("flood", 1, neighbourPod("flood"))), expectReport + "LogFlood.*flood"}
}

func tooManyReplicas(*model) []string {
	return []string{
		writeFile(neighbourFile, neighbourDeployment("many", 5000, neighbourPod("sleep, 1h"))),
		expectReport + "neighbour/many.*pods fill the node",
		until("kubectl get events -n neighbour --field-selector reason=FailedCreate | grep -q 'already wait for a place'"),
	}
}

// hungRuns starts the first runs by hand, because a CronJob starts at most one in a minute.
func hungRuns(*model) []string {
	return []string{
		writeFile(neighbourFile, neighbourObject("batch/v1", "CronJob", "report",
			"schedule: '* * * * *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never, "+neighbourPod("sleep, 1h")+"}}}}")),
		until("kubectl get -n neighbour cronjob/report"),
		"for minute in $(seq 20000001 20000010); do kubectl create job -n neighbour report-$minute --from cronjob/report; done",
		expectReport + "neighbour/report.*pods fill the node",
	}
}

// hungShares hides eight volumes below a FUSE mount that never responds. Another pod then exceeds its limit.
func hungShares(*model) []string {
	var shares []string
	for i := range 8 {
		shares = append(shares, fmt.Sprintf("hostPath: {path: %s/%d, type: DirectoryOrCreate}", neighbourDir, i))
	}
	media := neighbourDeployment("media", 1, neighbourPod("sleep, 1h", shares...))
	const server = "exec 9<>/dev/fuse; mount -i -t fuse -o fd=9,rootmode=40000,user_id=0,group_id=0 server " + neighbourDir + "; exec sleep 1h"
	return []string{
		writeFile(neighbourFile, media),
		awaitNeighbour("media"),
		"systemd-run --unit file-server sh -ec '" + server + "'",
		until("[ $(grep -l fuse /proc/$(systemctl show --value -p MainPID holdfast)/task/*/wchan | wc -l) -ge 8 ]"),
		"kubectl create -f - <<'EOF'\n" + neighbourObject("v1", "Pod", "writer", neighbourPod("occupy, /v0/file", "emptyDir: {sizeLimit: 4Mi}")) + "EOF",
		expectReport + "PodEvicted.*writer",
	}
}

func sharedLibrary(*model) []string {
	players := neighbourDeployment("player", 3, neighbourPod("sleep, 1h", "hostPath: {path: "+neighbourDir+"}"))
	players = strings.Replace(players, "template: {metadata: {", `template: {metadata: {annotations: {holdfast.dev/shares-data: "true"}, `, 1)
	return []string{
		"cd " + neighbourDir + "; seq 200000 | xargs touch",
		writeFile(neighbourFile, players),
		until(`[ $(kubectl get --raw /api/v1/nodes/box/proxy/stats/summary | grep -oE '"inodesUsed": ?200001' | wc -l) = 3 ]`),
	}
}

// largeChart installs a chart at the manual's limits, from a repository with an index of 44 MB.
func largeChart(*model) []string {
	const build = "cd " + neighbourDir + `
mkdir -p large/templates
echo '{apiVersion: v2, name: large, version: 1.0.0}' >large/Chart.yaml
for i in 1 2; do yes | head -c 3M >large/file$i; done
for i in $(seq 64); do
	printf 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: part%d}\ndata:\n' $i >large/templates/$i.yaml
	seq -f '  key%04g: a value of usual size' 1000 >>large/templates/$i.yaml
done
tar -czf large.tgz large
{
	printf 'apiVersion: v1\nentries:\n  another:\n'
	seq 620000 | sed 's/.*/  - name: another\n    version: 1.0.&\n    urls:\n    - another-1.tgz/'
	printf '  large:\n  - name: large\n    version: 1.0.0\n    urls:\n    - large.tgz\n'
} >index.yaml`
	return []string{
		build,
		writeFile(neighbourFile, neighbourObject("helm.cattle.io/v1", "HelmChart", "large", "repo: 'http://127.0.0.1:5000/neighbour', chart: large, version: 1.0.0")),
		until("kubectl get secrets -n neighbour -l status=deployed -o name | grep large"),
	}
}

// largeCommit pushes a commit just below the default maxBytes, which does not compress.
func largeCommit(m *model) []string {
	commands := append(gitPush(m, ""), "head -c 31M /dev/urandom | split -b 8M - "+gitWorkDir+"/blob")
	commands = append(commands, m.push()...)
	commands = append(commands, m.awaitPush(), "rm "+gitWorkDir+"/blob*")
	return append(append(commands, m.push()...), m.awaitPush())
}
