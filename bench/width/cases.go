package main

import (
	"context"
	"regexp"
	"slices"
)

// A benchCase is one command or request. The cases of a run share a node, and run in the order of [allCases].
type benchCase struct {
	name string
	// needs names the earlier case whose result this case uses.
	needs string
	// prepare is not measured. It may be nil.
	prepare func(context.Context) error
	// A case has either a shell command, or the path of a request to the API or to the dashboard.
	command, api, dashboard string
	// runs is how often the case is repeated for its mean. Zero means once.
	runs int
}

// The cases that others need.
const (
	add         = "add all applications"
	edit        = "one edit"
	up          = "up, after down"
	kubeconfig  = "kubeconfig --user"
	fileBackup  = "backup --volumes"
	firstBackup = "backup --now, the first"
)

const (
	kubeletPath = "/api/v1/nodes/bench/proxy"
	manifestDir = rootDir + "/manifests"
)

func allCases() []benchCase {
	read := func(args string) benchCase {
		return benchCase{name: args, needs: add, command: "holdfast " + args, runs: 3}
	}
	remote := func(args string) benchCase {
		return benchCase{name: args + " --kubeconfig", needs: kubeconfig, command: "holdfast " + args + " --kubeconfig user.kubeconfig", runs: 3}
	}
	change := func(name, command string) benchCase {
		return benchCase{name: name, needs: add, command: command + "; holdfast wait"}
	}
	api := func(name, path string) benchCase { return benchCase{name: name, needs: add, api: path, runs: 20} }
	dashboard := func(path string) benchCase {
		return benchCase{name: "dashboard " + path, needs: add, dashboard: path, runs: 20}
	}

	return []benchCase{
		{name: "check of a directory", command: "holdfast check apps", runs: 3},
		{name: "check of a List", command: "holdfast check list.yaml"},
		{name: add, command: "cp apps/* " + manifestDir + "; holdfast wait"},

		read("status"),
		read("status app0"),
		read("status --past"),
		read("wait"),
		read("history app0"),
		read("sources"),
		read("disks"),
		read("doctor"),
		read("image ls"),
		read("image prune --dry-run"),
		read("top pods -A"),
		read("top pods -A --window 1h"),
		read("top nodes"),
		read("top volumes -A"),
		read("metrics status"),
		read("logs app0 --follow=false"),
		read("kubectl get all -A"),
		read("update --dry-run"),
		{name: "diff, all edited", needs: add, command: "holdfast diff --whole edited || [ $? = 1 ]", runs: 3},
		{
			name: kubeconfig, needs: add, command: "holdfast kubeconfig --user anna --role status --server 127.0.0.1 --file user.kubeconfig",
			prepare: script("holdfast kubectl create clusterrole status --verb=get --non-resource-url=/holdfast/status"),
		},
		remote("status"),
		remote("wait"),
		remote("history app0"),

		api("/holdfast/status", "/holdfast/status"),
		api("kubelet /stats/summary", kubeletPath+"/stats/summary"),
		api("kubelet /metrics", kubeletPath+"/metrics"),
		api("kubelet /metrics/resource", kubeletPath+"/metrics/resource"),
		api("kubelet /metrics/cadvisor", kubeletPath+"/metrics/cadvisor"),
		api("kubelet /pods", kubeletPath+"/pods"),
		api("metrics API, pods", "/apis/metrics.k8s.io/v1beta1/pods"),
		api("metrics API, nodes", "/apis/metrics.k8s.io/v1beta1/nodes"),
		dashboard("/"),
		dashboard("/pods"),
		dashboard("/storage"),
		dashboard("/sources"),
		dashboard("/workloads/default/deployment/app0"),

		change(edit, "cp edited/app0.yaml "+manifestDir),
		change("stop and start app1", "holdfast stop app1; holdfast start app1"),
		{name: "run of a Job", needs: add, command: "holdfast run -f job.yaml"},

		{name: up, needs: add, prepare: fillClaims, command: upCommand + "; holdfast wait"},
		{name: "volume export", needs: up, command: "holdfast volume export app1 >volume.tar"},
		{name: fileBackup, needs: up, command: "holdfast backup --volumes node.tar.zst"},
		{name: "backup-file verify", needs: fileBackup, command: "holdfast backup-file verify node.tar.zst"},
		{name: firstBackup, needs: up, command: "holdfast backup --now"},
		{name: "backup --now, unchanged", needs: firstBackup, command: "holdfast backup --now"},
		{name: "backup list", needs: firstBackup, command: "holdfast backup list"},
		{name: "restore --application", needs: firstBackup, command: "holdfast restore --latest --application app1 --overwrite; holdfast wait"},

		{
			name: "start --move-data", needs: add, command: "holdfast start mover --move-data; holdfast wait mover",
			prepare: script(`cp -r files /var/lib/old; cp mover.yaml ` + manifestDir + `; holdfast wait mover
sed -i s,/var/lib/old,/var/lib/new, ` + manifestDir + `/mover.yaml; holdfast wait mover || true`),
		},
		{name: "export", needs: add, command: "holdfast export exported"},
		// These two wait for the new pod, but not for the minute of its trial.
		{name: "restart app1", needs: add, command: "holdfast restart app1; holdfast kubectl rollout status deployment/app1"},
		{name: "rollback app0", needs: edit, command: "holdfast rollback app0; holdfast kubectl rollout status deployment/app0"},
		change("edit all applications", "sed -i -E 's/value: (first|second)/value: third/' "+manifestDir+"/app*.yaml"),
		change("remove all applications", "rm "+manifestDir+"/app*.yaml"),
		{
			name: "restore of the node", needs: fileBackup, command: "holdfast restore --overwrite --yes node.tar.zst",
			prepare: script("holdfast down"),
		},
	}
}

// fillClaims takes the node down, and gives each claim files that are a day old.
func fillClaims(ctx context.Context) error {
	fill := script(`holdfast down; for claim in ` + rootDir + `/volumes/pvc-*/data; do cp files/* "$claim"; done`)
	if err := fill(ctx); err != nil {
		return err
	}
	return volumesDisk().Age(ctx)
}

// selectCases returns the cases whose names match, and the cases that those need.
func selectCases(all []benchCase, pattern *regexp.Regexp) (selected []benchCase) {
	needed := map[string]bool{}
	for _, c := range slices.Backward(all) {
		if needed[c.name] || pattern.MatchString(c.name) {
			needed[c.needs] = true
			selected = append(selected, c)
		}
	}
	slices.Reverse(selected)
	return selected
}
